"""A service that fetches, reads, classifies and indexes batches of documents."""
