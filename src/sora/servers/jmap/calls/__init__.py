"""The common parts of all method calls: their runner, context, budget, arguments, errors and blobs."""
