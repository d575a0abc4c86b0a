-- compat: 14
-- Text indexes also serve searches without accents. Segments of older programs do not, and are built again.

ALTER TABLE text_segments ADD COLUMN has_reader_words boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN text_segments.has_reader_words IS
    'Whether the bits include the words as a reader sees them (core/text), and the names of files.';
