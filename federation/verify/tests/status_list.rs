//! Tests the marks and the ids of status lists through the public interface.

use exequatur_verify::status_list::{LIST_SIZE, ListId, Marks};
use roaring::RoaringBitmap;
use serde_json::json;

#[test]
fn marking_several_indexes_keeps_earlier_marks_and_returns_the_new_ones() {
    let last = LIST_SIZE - 1;
    let mut marks = Marks::default();
    assert!(marks.is_empty());
    assert!(marks.add(1) && marks.add(2));
    let added = marks.add_all(RoaringBitmap::from([2, 3, last, LIST_SIZE]));
    assert_eq!(added, RoaringBitmap::from([3, last]));
    assert_eq!(marks.iter().collect::<Vec<u32>>(), [1, 2, 3, last]);
    assert_eq!((marks.len(), marks.is_empty()), (4, false));
    let contained = [0, 1, 3, last, LIST_SIZE].map(|index| marks.contains(index));
    assert_eq!(contained, [false, true, true, true, false]);
}

#[test]
fn marking_the_whole_list_leaves_no_index_to_mark() {
    let mut marks = Marks::default();
    assert!(marks.add(7));
    assert!(marks.add_whole_list());
    assert_eq!(marks.len(), u64::from(LIST_SIZE));
    assert!(!marks.add_whole_list());
    assert!(!marks.add(0) && !marks.add(LIST_SIZE));
}

#[test]
fn a_list_id_has_the_same_bits_in_every_notation() {
    let bits = 0x0123_4567_89ab_cdef;
    let text = "0123456789abcdef";
    let list = ListId::new(bits);
    assert_eq!(list.bits(), bits);
    assert_eq!(list.to_string(), text);
    assert_eq!(ListId::from_hex(text), Some(list));
    assert_eq!(json!(list), json!(text));
    assert_eq!(serde_json::from_value::<ListId>(json!(text)).unwrap(), list);
}
