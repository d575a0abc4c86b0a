"""The ways into an account and out of it: one list of them, and the steps that end them."""
