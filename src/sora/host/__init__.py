"""Sets up a mail host and checks it. The commands `quickstart`, `doctor` and `config check` lead through that."""
