"""Who gets a message where lists, forwards and filters meet: a model, generated organisations, and laws."""
