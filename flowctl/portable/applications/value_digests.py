"""Digests of variables, by which a report compares values that it must not contain."""

import hashlib
import os


def digest_of(value: str) -> str:
    """Return the digest of the value of a variable."""
    return hashlib.sha256(os.fsencode(value)).hexdigest()
