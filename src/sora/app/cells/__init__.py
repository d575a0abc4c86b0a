"""What a node does in an installation with cells: checks its own cell, announces itself, and asks the others."""
