-- Files and folders of uploaded projects, compressed. They outlive their network, as its versions do.
CREATE TABLE project_blob (
    network ${text} NOT NULL,
    digest ${text} NOT NULL,
    content ${blob} NOT NULL,
    PRIMARY KEY (network, digest)
);

CREATE INDEX project_blob_digest ON project_blob (digest);

-- Shows whether an `env_file` has changed to those who cannot decrypt its secret.
ALTER TABLE secret ADD COLUMN fingerprint ${text} NOT NULL DEFAULT '';
