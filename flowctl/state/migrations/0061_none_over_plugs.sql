-- Until 0.9.0, a task without a required argument ran with its defaults if a plug delivered null.
-- Stored plugs to such a task keep that meaning until they are applied again. Earlier programs ignore the key.
UPDATE plug SET spec = '{"none_as_default":true,' || substr(spec, 2)
WHERE spec NOT LIKE '%"none_as_default":%' AND spec LIKE '%"kind":"result"%'
    AND spec LIKE '%"argument":""%' AND spec LIKE '%"gather":""%' AND EXISTS (
    SELECT 1 FROM socket JOIN task
        ON task.network = socket.network AND task.processor = socket.processor AND task.name = socket.task
    WHERE (socket.queue = plug.queue OR socket.network = plug.network AND socket.name = plug.target AND plug.source <> plug.target)
        AND task.arguments LIKE '%"has_default":true%' AND task.arguments NOT LIKE '%"has_default":false%'
        AND substr(task.arguments, 1, 13) <> '[{"name":"_",'
);
