-- The git commit from which a version was applied, as JSON; NULL if it is unknown.
ALTER TABLE journal ADD COLUMN checkout ${text};
