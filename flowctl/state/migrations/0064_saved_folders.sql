-- Copies of the folders in which tasks keep their files, so that backups contain them.

CREATE TABLE saved_folder (
    network ${text} NOT NULL REFERENCES network (name) ON DELETE CASCADE ON UPDATE CASCADE,
    agent ${text} NOT NULL,
    os_user ${text} NOT NULL,
    stamp ${text} NOT NULL,
    position BIGINT NOT NULL,
    is_last ${flag} NOT NULL,
    content ${blob} NOT NULL,
    PRIMARY KEY (network, agent, os_user, stamp, position)
);
