"""The labels of agents."""

import re
from collections.abc import Iterable

from flowctl.errors import InvalidInput
from flowctl.model.networks.naming import LABEL_KEY

_LABEL = re.compile(LABEL_KEY + r"=[A-Za-z0-9._-]{0,63}")


def check_labels(labels: Iterable[str]) -> None:
    """Validate labels.

    Raises:
        InvalidInput: one is not of the form `key=value`.
    """
    for text in labels:
        if not _LABEL.fullmatch(text):
            raise InvalidInput(f'invalid label "{text}"', remedy="use --label key=value")
