"""The parts of `conversion` for classes with fields: their converters, schemas and checks."""
