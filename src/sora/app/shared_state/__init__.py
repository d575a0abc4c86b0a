"""State that processes and nodes share, such as connection counts and blocks, and the files that save it."""
