"""Plans and makes the changes that set up sora, Postfix and their helpers on a host."""
