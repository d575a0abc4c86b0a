"""Messages on their way from and to clients, within one memory budget."""
