-- Drops the functions of the other files, and with them the triggers and policies.

DROP FUNCTION IF EXISTS flowctl_check_locks, flowctl_check_processor, flowctl_check_call,
    flowctl_check_deleted_event, flowctl_check_entry, flowctl_check_links, flowctl_check_embedded,
    flowctl_follow_network, flowctl_follow_socket, flowctl_ignores_locks,
    flowctl_is_person, flowctl_subject, flowctl_unscaled CASCADE;
DROP FUNCTION IF EXISTS flowctl_is_operation(journal, jsonb) CASCADE;

DROP FUNCTION IF EXISTS flowctl_check_verdict, flowctl_follows_verdict, flowctl_ends_rollout,
    flowctl_ended_rollout CASCADE;

DROP FUNCTION IF EXISTS flowctl_complete_history, flowctl_add_entry, flowctl_gate,
    flowctl_is_recorded CASCADE;

DROP FUNCTION IF EXISTS flowctl_erase_copy CASCADE;

DROP FUNCTION IF EXISTS flowctl_claim_keys, flowctl_forget_keys, flowctl_admit_list,
    flowctl_check_sender;

DROP FUNCTION IF EXISTS flowctl_check_queue_request, flowctl_limit_logs CASCADE;

DROP FUNCTION IF EXISTS flowctl_check_host, flowctl_hosts, flowctl_is_free_host,
    flowctl_keep_outcome, flowctl_release_hosts CASCADE;

DROP FUNCTION IF EXISTS flowctl_present_name, flowctl_periods, flowctl_has_renamings,
    flowctl_shared_runs, flowctl_was_own_socket, flowctl_deleted_periods, flowctl_is_of_deleted CASCADE;

DROP FUNCTION IF EXISTS flowctl_set_password, flowctl_drop, flowctl_revoke, flowctl_is_account_role,
    flowctl_set_up_role, flowctl_check_can_change, flowctl_missing_grant, flowctl_can_change_role,
    flowctl_role_manager, flowctl_role_mark, flowctl_disconnect CASCADE;

DROP FUNCTION IF EXISTS @visible,
    flowctl_visible_message, flowctl_visible_text, flowctl_reads_messages;

DROP FUNCTION IF EXISTS flowctl_follow_account, flowctl_enter_author, flowctl_hides_payloads,
    flowctl_may, flowctl_networks, flowctl_sockets, flowctl_was_returned, flowctl_with_pattern_for,
    flowctl_limited_to CASCADE;
DROP FUNCTION IF EXISTS flowctl_grant(account), flowctl_rights_of(account) CASCADE;
