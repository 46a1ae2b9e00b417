-- Programs of 0.6.0 no longer start. If a cluster had returned to that release, only the records of its schedulers show it.
-- All queues then count as used until now: the year 3000 stands for that time until the scheduler has noted it.
UPDATE previous_queue SET served_until = 32503680000000000
WHERE served_until < (SELECT MAX(expires_at) FROM scheduler WHERE "release" = '0.6.0');

INSERT INTO previous_queue (queue, served_until, drained_at)
SELECT queue, 32503680000000000, 0 FROM (SELECT queue FROM socket UNION SELECT queue FROM plug) AS used
WHERE EXISTS (SELECT 1 FROM scheduler WHERE "release" = '0.6.0') AND NOT EXISTS (SELECT 1 FROM previous_queue);
