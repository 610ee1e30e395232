//! The conformance tests of the store: each function here runs on SQLite and on PostgreSQL, with a
//! separate database.

mod anchors;
mod copying;
mod failing;
mod fixture;
mod forging;
mod holding;
mod login;
mod maintenance;
mod notes;
mod opening;
mod outbox;
mod panics;
mod restoring;
mod schema;
mod streams;
mod tampering;
mod writing;

use fixture::Fixture;

/// Creates two tests from each function.
macro_rules! on_both {
    ($($module:ident: $($name:ident),+;)+) => {
        mod sqlite {
            $($(#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $name() {
                super::Fixture::sqlite().run(super::$module::$name).await;
            })+)+
        }
        mod postgres {
            $($(#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $name() {
                super::Fixture::postgres().await.run(super::$module::$name).await;
            })+)+
        }
    };
}

on_both! {
    anchors:
        leaves_are_read_in_order_and_a_gap_is_damage,
        kept_edges_go_once_a_later_one_is_anchored,
        final_heads_are_found_by_record_until_they_expire,
        a_log_that_continues_another_is_written_from_then_on;
    writing:
        records_get_consecutive_numbers_and_are_read_back_as_written,
        a_replayed_item_is_lost_alone,
        of_one_key_in_one_batch_the_first_is_saved,
        of_fifty_concurrent_appends_of_one_key_exactly_one_is_saved,
        an_item_with_a_used_key_leaves_no_other_key_behind,
        an_item_without_a_record_uses_up_its_keys_alone,
        a_batch_of_any_size_is_saved_whole,
        an_append_to_another_tree_than_the_stored_one_saves_nothing,
        what_was_saved_survives_reopening,
        an_empty_batch_proves_that_writing_works,
        a_cancelled_append_leaves_no_part_behind;
    opening:
        a_database_that_was_never_made_is_refused_with_the_way_out,
        making_it_twice_is_refused,
        another_regions_database_is_refused_and_both_are_named,
        another_nodes_log_is_missing_until_it_is_made,
        a_database_of_a_newer_build_is_refused,
        a_reader_reads_beside_the_writer_and_cannot_write,
        a_reader_needs_no_running_node;
    maintenance:
        living_tokens_are_read_in_order_until_they_expire,
        a_token_is_found_by_each_of_its_search_keys,
        a_token_is_found_after_a_restart_and_by_a_reader,
        the_tokens_of_a_busy_service_are_found_page_by_page,
        what_is_held_is_found_until_it_expires_or_is_taken_back,
        a_value_that_was_used_prevents_taking_back,
        purging_spares_what_expires_this_second,
        a_purge_deletes_more_than_one_statement_may,
        erasing_leaves_records_verifiable,
        records_are_erased_by_number_or_by_time,
        time_erases_in_the_logs_of_nodes_that_are_gone_as_well,
        a_removed_node_is_never_registered_again,
        a_status_list_id_is_taken_once,
        a_status_list_lives_as_long_as_it_was_used;
    outbox:
        a_row_is_saved_with_its_record_or_not_at_all,
        rows_survive_reopening_and_are_read_page_by_page,
        only_what_changed_is_read_again,
        a_reopened_row_counts_as_changed,
        reopened_rows_are_leased_in_the_order_of_their_creation,
        what_is_decided_stays_so_and_is_left_out_or_told,
        one_node_at_a_time_sends_a_row,
        a_node_whose_clock_is_ahead_keeps_no_row_for_itself,
        of_nodes_that_claim_at_once_each_row_has_one,
        an_expired_row_is_read_no_more_and_sent_until_it_is_deleted;
    panics:
        a_panic_of_the_driver_is_an_error_and_the_next_statement_works;
    notes:
        of_two_writers_of_a_note_one_succeeds;
    streams:
        a_stream_reads_the_public_parts_of_records,
        a_stream_moves_only_from_its_position,
        a_log_that_nothing_copies_is_found;
    forging:
        forged_rows_of_the_outbox_are_left_out_and_hide_no_true_one,
        a_page_of_forged_rows_hides_no_true_one,
        a_token_with_an_altered_row_counts_as_revoked,
        forged_status_lists_are_left_out_and_displace_no_true_one,
        a_stream_whose_position_was_altered_begins_again,
        a_forged_continuation_of_the_log_is_refused,
        a_note_that_was_forged_repeated_or_deleted_is_restored,
        a_restart_forgets_no_state_of_the_roll_out,
        a_forged_roll_out_is_not_absent_for_a_node_that_knows_none;
    tampering:
        an_untouched_log_verifies_with_and_without_personal_parts,
        a_flipped_byte_is_found_and_named,
        a_changed_personal_part_is_found_and_named,
        a_deleted_record_is_missed,
        a_record_replaced_with_its_leaf_is_narrowed_down,
        a_record_beside_the_tree_is_found,
        a_log_that_was_replaced_with_its_tree_differs_from_its_anchor;
}
