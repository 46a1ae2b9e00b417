-- The version of its network that last changed a processor, and that which ran a call; 0 if it is unknown.
ALTER TABLE processor ADD COLUMN network_version BIGINT NOT NULL DEFAULT 0;
ALTER TABLE call ADD COLUMN version BIGINT NOT NULL DEFAULT 0;

-- If its last change has expired, the oldest remaining version contains it. REPLACE searches without wildcards.
UPDATE processor SET network_version = COALESCE(
    (
        SELECT MAX(version) FROM journal
        WHERE journal.network = processor.network AND version > 0 AND action <> 'scale' AND (
            REPLACE(objects, '"processor/' || processor.name || '"', '') <> objects
            OR REPLACE(objects, '"socket/' || processor.name || '.', '') <> objects
        )
    ),
    (SELECT MIN(version) FROM journal WHERE journal.network = processor.network AND version > 0),
    0
);

-- A copy has the number of its original.
UPDATE processor SET network_version = COALESCE((
    SELECT MAX(original.network_version) FROM processor AS original
    WHERE REPLACE(
        processor.spec, '"original":{"network":"' || original.network || '","name":"' || original.name || '"', ''
    ) <> processor.spec
), 0)
WHERE REPLACE(spec, '"original":{', '') <> spec;
