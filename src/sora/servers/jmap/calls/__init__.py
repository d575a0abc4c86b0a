"""What all method calls share: their runner, context, budget, arguments, errors and blobs."""
