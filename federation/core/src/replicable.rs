//! Marks the types that may be replicated: fixed-width values and bounded lists of them. They
//! cannot contain free text or bytes that a caller chose, and therefore no personal data.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::{
    fixed::{FixedBytes, List},
    region::RegionNumber,
    time::{Ttl, UnixTime},
};

/// A value that may leave its region.
///
/// [`replicable!`](macro@crate::replicable) implements this trait for a structure if every field
/// implements it:
///
/// ```
/// exequatur_core::replicable! {
///     /// A count.
///     #[derive(Clone, Debug)]
///     pub struct Count {
///         /// The number of items.
///         pub number: u64,
///     }
/// }
/// ```
///
/// Text is not replicable, nor is a structure that contains text:
///
/// ```compile_fail,E0277
/// exequatur_core::replicable! {
///     /// A name.
///     #[derive(Clone, Debug)]
///     pub struct Count {
///         /// The owner.
///         pub number: String,
///     }
/// }
/// ```
///
/// Bytes without a fixed length are not replicable:
///
/// ```compile_fail,E0277
/// exequatur_core::replicable! {
///     /// Bytes.
///     #[derive(Clone, Debug)]
///     pub struct Count {
///         /// The content.
///         pub number: Vec<u8>,
///     }
/// }
/// ```
///
/// A list of texts is not replicable either:
///
/// ```compile_fail,E0277
/// exequatur_core::replicable! {
///     /// Names.
///     #[derive(Clone, Debug)]
///     pub struct Count {
///         /// The owners.
///         pub number: exequatur_core::fixed::List<String, 4>,
///     }
/// }
/// ```
pub trait Replicable {}

/// Defines a structure or enum that is [`Replicable`], and requires the same of every field.
#[macro_export]
macro_rules! replicable {
    (
        $(#[$outer:meta])*
        pub struct $name:ident {
            $( $(#[$inner:meta])* pub $field:ident : $type:ty ),* $(,)?
        }
    ) => {
        $(#[$outer])*
        pub struct $name {
            $( $(#[$inner])* pub $field : $type ),*
        }

        impl $crate::replicable::Replicable for $name
        where
            $( $type: $crate::replicable::Replicable ),*
        {
        }
    };
    (
        $(#[$outer:meta])*
        pub enum $name:ident {
            $( $(#[$inner:meta])* $variant:ident $( ($type:ty) )? $( = $number:literal )? ),* $(,)?
        }
    ) => {
        $(#[$outer])*
        pub enum $name {
            $( $(#[$inner])* $variant $( ($type) )? $( = $number )? ),*
        }

        impl $crate::replicable::Replicable for $name
        where
            $( $( $type: $crate::replicable::Replicable, )? )*
        {
        }
    };
}

impl Replicable for bool {}
impl Replicable for u8 {}
impl Replicable for u16 {}
impl Replicable for u32 {}
impl Replicable for u64 {}
impl Replicable for RegionNumber {}
impl Replicable for Ttl {}
impl Replicable for UnixTime {}
impl<const N: usize> Replicable for FixedBytes<N> {}
impl<T: Replicable> Replicable for Option<T> {}
impl<T: Replicable> Replicable for Box<T> {}
impl<T: Replicable, const MAX: usize> Replicable for List<T, MAX> {}
impl<A: Replicable, B: Replicable> Replicable for (A, B) {}
impl<T: Replicable> Replicable for Arc<T> {}
impl<K: Replicable, V: Replicable> Replicable for BTreeMap<K, V> {}
impl<T: Replicable> Replicable for BTreeSet<T> {}
