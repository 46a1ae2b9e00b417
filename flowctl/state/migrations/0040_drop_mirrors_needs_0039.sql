-- Removes what let programs of 0.2.0 run beside later ones: the triggers that copied rows, and the copies.
-- The tables `claim`, `ask`, `told` and `cancel` stay, empty, because programs of 0.5.0 name them.

-- Running daemons lock these tables first, and then those that the triggers write.
${postgres} LOCK TABLE call_owner, worker_report, daemon_request, daemon_response, account_host IN ACCESS EXCLUSIVE MODE;

${sqlite} DROP TRIGGER IF EXISTS flowctl_previous_release_00_insert;
${sqlite} DROP TRIGGER IF EXISTS flowctl_previous_release_00_update;
${sqlite} DROP TRIGGER IF EXISTS flowctl_previous_release_01_update;
${sqlite} DROP TRIGGER IF EXISTS flowctl_previous_release_02_insert;
${sqlite} DROP TRIGGER IF EXISTS flowctl_previous_release_02_update;
${sqlite} DROP TRIGGER IF EXISTS flowctl_previous_release_03_delete;
${sqlite} DROP TRIGGER IF EXISTS flowctl_previous_release_04_insert;
${sqlite} DROP TRIGGER IF EXISTS flowctl_previous_release_04_update;
${sqlite} DROP TRIGGER IF EXISTS flowctl_previous_release_05_delete;
${sqlite} DROP TRIGGER IF EXISTS flowctl_previous_release_06_insert;
${sqlite} DROP TRIGGER IF EXISTS flowctl_previous_release_06_update;
${sqlite} DROP TRIGGER IF EXISTS flowctl_previous_release_07_insert;
${sqlite} DROP TRIGGER IF EXISTS flowctl_previous_release_07_update;
${sqlite} DROP TRIGGER IF EXISTS flowctl_previous_release_08_delete;
${sqlite} DROP TRIGGER IF EXISTS flowctl_previous_release_09_insert;
${sqlite} DROP TRIGGER IF EXISTS flowctl_previous_release_09_update;
${sqlite} DROP TRIGGER IF EXISTS flowctl_previous_release_10_delete;
${sqlite} DROP TRIGGER IF EXISTS flowctl_previous_release_11_insert;
${sqlite} DROP TRIGGER IF EXISTS flowctl_previous_release_11_update;
${sqlite} DROP TRIGGER IF EXISTS flowctl_previous_release_12_delete;
${sqlite} DROP TRIGGER IF EXISTS flowctl_previous_release_13_insert;
${sqlite} DROP TRIGGER IF EXISTS flowctl_previous_release_14_update;
${sqlite} DROP TRIGGER IF EXISTS flowctl_previous_release_15_insert;
${sqlite} DROP TRIGGER IF EXISTS flowctl_previous_release_15_update;
${sqlite} DROP TRIGGER IF EXISTS flowctl_previous_release_16_delete;
${sqlite} DROP TRIGGER IF EXISTS flowctl_previous_release_17_insert;
${sqlite} DROP TRIGGER IF EXISTS flowctl_previous_release_18_delete;
${sqlite} DROP TRIGGER IF EXISTS flowctl_previous_release_19_insert;
${sqlite} DROP TRIGGER IF EXISTS flowctl_previous_release_20_update;
${sqlite} DROP TRIGGER IF EXISTS flowctl_previous_release_21_delete;
${sqlite} DROP TRIGGER IF EXISTS flowctl_previous_release_22_insert;
${sqlite} DROP TRIGGER IF EXISTS flowctl_previous_release_23_delete;

${postgres} DROP FUNCTION IF EXISTS flowctl_previous_release_00 CASCADE;
${postgres} DROP FUNCTION IF EXISTS flowctl_previous_release_01 CASCADE;
${postgres} DROP FUNCTION IF EXISTS flowctl_previous_release_02 CASCADE;
${postgres} DROP FUNCTION IF EXISTS flowctl_previous_release_03 CASCADE;
${postgres} DROP FUNCTION IF EXISTS flowctl_previous_release_04 CASCADE;
${postgres} DROP FUNCTION IF EXISTS flowctl_previous_release_05 CASCADE;
${postgres} DROP FUNCTION IF EXISTS flowctl_previous_release_06 CASCADE;
${postgres} DROP FUNCTION IF EXISTS flowctl_previous_release_07 CASCADE;
${postgres} DROP FUNCTION IF EXISTS flowctl_previous_release_08 CASCADE;
${postgres} DROP FUNCTION IF EXISTS flowctl_previous_release_09 CASCADE;
${postgres} DROP FUNCTION IF EXISTS flowctl_previous_release_10 CASCADE;
${postgres} DROP FUNCTION IF EXISTS flowctl_previous_release_11 CASCADE;
${postgres} DROP FUNCTION IF EXISTS flowctl_previous_release_12 CASCADE;
${postgres} DROP FUNCTION IF EXISTS flowctl_previous_release_13 CASCADE;
${postgres} DROP FUNCTION IF EXISTS flowctl_previous_release_14 CASCADE;
${postgres} DROP FUNCTION IF EXISTS flowctl_previous_release_15 CASCADE;
${postgres} DROP FUNCTION IF EXISTS flowctl_previous_release_16 CASCADE;
${postgres} DROP FUNCTION IF EXISTS flowctl_previous_release_17 CASCADE;
${postgres} DROP FUNCTION IF EXISTS flowctl_previous_release_18 CASCADE;
${postgres} DROP FUNCTION IF EXISTS flowctl_previous_release_19 CASCADE;
${postgres} DROP FUNCTION IF EXISTS flowctl_previous_release_20 CASCADE;
${postgres} DROP FUNCTION IF EXISTS flowctl_previous_release_21 CASCADE;
${postgres} DROP FUNCTION IF EXISTS flowctl_previous_release_22 CASCADE;
${postgres} DROP FUNCTION IF EXISTS flowctl_previous_release_23 CASCADE;
${postgres} DROP FUNCTION IF EXISTS flowctl_previous_release_24 CASCADE;
${postgres} DROP FUNCTION IF EXISTS flowctl_previous_release_25 CASCADE;
${postgres} DROP FUNCTION IF EXISTS flowctl_previous_release_requester CASCADE;

-- Rules of accounts that the present ones do not replace.
${postgres} DROP TRIGGER IF EXISTS flowctl_logs ON ask;
${postgres} DROP POLICY IF EXISTS flowctl_insert ON told;
${postgres} DROP POLICY IF EXISTS flowctl_delete ON claim;
${postgres} DROP POLICY IF EXISTS flowctl_insert ON lease;
${postgres} DROP POLICY IF EXISTS flowctl_update ON lease;
${postgres} DROP POLICY IF EXISTS flowctl_delete ON lease;

DELETE FROM told;
DELETE FROM ask;
DELETE FROM claim;
DELETE FROM cancel;
DELETE FROM lease WHERE name NOT IN ('leader', 'backup');
