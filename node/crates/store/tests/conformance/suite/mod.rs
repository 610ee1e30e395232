//! The cases that both databases must pass. Each gets a database of its own from `new_database` of the
//! parent module: SQLite in this package, and PostgreSQL in `sim/system`, which includes this folder.

mod anchors;
pub(crate) mod fixture;
mod forging;
mod indexing;
mod maintenance;
mod notes;
mod opening;
pub(crate) mod outbox;
mod packing;
mod panics;
mod progress;
mod proving;
mod retention;
mod streams;
mod tampering;
mod writing;

/// Creates a test from each function. The first word is the method of the fixture that runs it.
macro_rules! cases {
    ($run:ident; $($module:ident: $($name:ident),+;)+) => {
        $($(#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn $name() {
            super::new_database().await.$run($module::$name).await;
        })+)+
    };
}

cases! {
    run;
    anchors:
        leaves_are_read_in_order_up_to_a_gap,
        old_edges_are_deleted_after_a_later_anchor,
        final_heads_are_found_by_record_until_they_expire,
        continuation_log_receives_later_records;
    writing:
        records_get_consecutive_numbers_and_are_read_back_as_written,
        replay_rejects_only_its_own_item,
        first_duplicate_key_in_a_batch_wins,
        one_of_fifty_concurrent_duplicates_is_saved,
        rejected_item_spends_none_of_its_other_keys,
        item_without_a_record_only_spends_its_keys,
        a_batch_of_any_size_is_saved_whole,
        append_to_a_mismatched_tree_saves_nothing,
        saved_records_survive_reopening,
        an_empty_batch_proves_that_writing_works,
        cancelled_append_is_atomic;
    opening:
        uninitialised_database_is_refused_with_a_remedy,
        second_initialisation_is_refused,
        another_regions_database_is_refused_and_both_are_named,
        log_of_another_node_is_missing_until_created,
        a_database_of_a_newer_build_is_refused,
        reader_works_concurrently_and_cannot_write,
        a_reader_needs_no_running_node;
    maintenance:
        living_tokens_are_read_in_order_until_they_expire,
        a_token_is_found_by_each_of_its_search_keys,
        a_token_is_found_after_a_restart_and_by_a_reader,
        tokens_are_found_in_more_segments_than_one_statement_reads,
        the_tokens_of_a_busy_service_are_found_page_by_page,
        the_entries_of_actors_are_found_across_segments_and_pages,
        stored_token_is_found_until_expired_or_rolled_back,
        spent_value_prevents_rollback,
        purge_keeps_rows_expiring_this_second,
        purge_spans_several_statements,
        erasing_leaves_records_verifiable,
        records_are_erased_by_time,
        an_unreadable_personal_column_is_erased_with_its_newest_record,
        erasure_by_time_covers_logs_of_removed_nodes,
        a_removed_node_is_never_registered_again,
        a_status_list_id_is_taken_once,
        status_list_expiry_follows_its_last_use;
    outbox:
        a_row_is_saved_with_its_record_or_not_at_all,
        rows_survive_reopening_and_are_read_page_by_page,
        only_changed_rows_are_reread,
        a_reopened_row_counts_as_changed,
        reopened_rows_are_leased_in_the_order_of_their_creation,
        decided_rows_are_final_and_filtered_by_query,
        one_node_at_a_time_sends_a_row,
        fast_clock_cannot_hold_a_lease,
        concurrent_claims_give_each_row_one_owner,
        expired_row_is_hidden_but_sent_until_deleted;
    progress:
        a_counter_moves_only_from_its_value;
    packing:
        a_batch_is_one_row_for_each_tile,
        packing_changes_nothing_that_is_read,
        tiles_and_periods_are_read_from_both_tables,
        a_live_token_holds_back_only_its_own_tile,
        the_log_of_another_node_is_packed_five_minutes_later,
        two_packers_and_a_reader_run_at_once,
        packing_can_be_interrupted_at_each_step,
        altered_segments_stay_and_hold_back_no_other_tile;
    retention:
        deleted_records_leave_the_tree_and_the_others,
        a_tile_that_changes_after_its_proof_stays,
        false_times_erase_nothing_early,
        a_person_is_found_and_erased_while_records_are_packed,
        what_cannot_be_read_is_counted,
        the_stored_data_that_expires_last_stays,
        stored_data_is_listed_and_deleted;
    indexing:
        a_search_opens_only_the_persons_parts_and_the_last_ones,
        a_reader_sees_neither_who_has_records_nor_who_was_erased,
        the_records_of_a_busy_person_come_in_steps,
        false_rows_of_the_index_hide_nothing_and_are_replaced,
        a_run_does_not_cover_other_records_with_its_numbers,
        what_the_index_could_not_read_is_counted,
        expired_parts_leave_the_index_and_held_ones_stay,
        nodes_take_turns_and_outlast_one_that_dies;
    proving:
        records_are_proven_against_any_later_head,
        a_changed_record_is_not_proven,
        a_changed_base_is_not_proven,
        missing_rows_are_not_proven,
        deleted_records_are_left_out_and_prove_the_others;
    notes:
        one_of_two_concurrent_note_writers_succeeds,
        a_query_returns_the_notes_that_it_covers,
        an_update_loses_no_change_of_another_writer,
        an_unreadable_or_forged_note_is_not_absent;
    streams:
        a_stream_moves_only_from_its_position;
    forging:
        forged_outbox_rows_are_skipped,
        page_of_forged_rows_hides_no_valid_row,
        an_altered_token_counts_as_revoked,
        sealed_tokens_are_read_only_with_the_key,
        unreadable_tokens_raise_the_alarm_and_hide_no_others,
        forged_status_lists_are_skipped,
        stream_with_altered_position_restarts,
        an_altered_or_copied_counter_returns_to_zero,
        a_forged_continuation_of_the_log_is_refused,
        the_end_of_a_log_is_authenticated_from_any_batch_on,
        the_hmac_of_an_end_fits_no_other_tree_or_log,
        a_note_that_was_forged_repeated_or_deleted_is_restored,
        a_restart_does_not_forget_holds_approvals_or_revoked_keys,
        a_later_revision_ends_only_the_holds_that_an_operator_has_ended,
        a_restart_does_not_forget_the_revision_in_force,
        a_restored_database_excuses_older_notes_but_no_forged_ones,
        keys_of_audit_logs_return_and_only_a_forgery_is_reported,
        a_lost_note_of_the_background_pass_raises_no_alarm,
        orders_of_erasures_return_but_their_mark_goes_back,
        a_read_of_one_note_repairs_it_and_leaves_the_others,
        a_machine_copies_notes_that_it_never_asks_for,
        forged_rollout_note_is_not_treated_as_absent;
    tampering:
        an_untouched_log_verifies_with_and_without_personal_parts,
        a_changed_record_is_located_by_its_row,
        spans_that_are_read_ahead_are_the_same_and_a_repeated_one_is_fresh,
        a_changed_personal_part_is_found_and_named,
        deleted_record_is_detected,
        a_changed_record_with_matching_tips_is_located_by_the_tree,
        an_overlapping_row_is_detected,
        a_changed_tree_before_a_tile_is_named,
        a_column_that_hides_records_is_named,
        a_hold_excuses_only_its_own_records,
        a_saved_checkpoint_must_be_one_of_the_log,
        each_log_is_judged_alone_against_its_anchor,
        only_an_anchored_record_permits_a_deletion,
        a_log_verifies_while_it_grows_and_is_packed_and_erased,
        a_log_that_continues_itself_is_opened_and_reported,
        a_malformed_row_is_reported_or_stops_no_reader,
        a_log_that_no_heartbeat_names_is_not_ok,
        a_loss_is_found_without_its_column,
        record_outside_the_tree_is_detected,
        a_row_beyond_the_end_hides_no_token_and_is_named_when_in_the_way,
        a_log_that_was_replaced_with_its_tree_differs_from_its_anchor;
}

// These set failpoints.
cases! {
    run_alone;
    packing:
        packing_brings_back_no_part_that_was_erased_meanwhile;
    retention:
        a_hold_that_begins_meanwhile_stops_the_change,
        held_rows_are_read_again_only_when_the_holds_change,
        two_erasures_at_once_bring_nothing_back;
    indexing:
        many_small_runs_become_one_and_an_erasure_meanwhile_stays,
        a_run_is_not_saved_after_an_erasure_of_what_it_has_read,
        an_erasure_reaches_a_run_that_is_saved_meanwhile;
    panics:
        a_panic_of_the_driver_is_an_error_and_the_next_statement_works;
}
