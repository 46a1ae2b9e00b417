-- Postgres refuses to delete from a table without a primary key while it is in a publication.

${postgres} ALTER TABLE sample REPLICA IDENTITY FULL;
