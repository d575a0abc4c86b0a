"""The steps. Each one changes the system through a door, and the model in the same way."""
