"""The text of messages as people read it: its foldings, words, stems and languages."""
