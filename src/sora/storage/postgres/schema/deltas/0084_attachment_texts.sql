-- compat: 14
-- A job adds the texts of attachments to the search texts of bodies.
ALTER TABLE bodies ADD COLUMN attachments smallint;
COMMENT ON COLUMN bodies.attachments IS
    '0: the body has no files to read. 1: they wait for the job. 2: its search text includes them. '
    '3: they have no readable text. NULL: an earlier version described it.';
CREATE INDEX bodies_waiting_attachments ON bodies (id) WHERE attachments = 1;
