"""Numbers in at most four characters."""


def amount(number: float | None) -> str:
    """Return a number in at most four characters.

    >>> amount(0), amount(999), amount(1204), amount(53_000), amount(2_500_000), amount(None)
    ('0', '999', '1.2k', '53k', '2.5M', '?')
    """
    if number is None:
        return "?"
    value = float(number)
    for unit in ("", "k", "M", "G"):
        if value < 999.5:
            return f"{value:.1f}{unit}" if unit and value < 9.95 else f"{value:.0f}{unit}"
        value /= 1000
    return "lots"


def rate(number: float | None) -> str:
    """Return a rate in at most four characters.

    >>> rate(0.04), rate(0.25), rate(3.14), rate(340.2), rate(None)
    ('0.04', '0.25', '3.1', '340', '?')
    """
    if number is None or number >= 9.95 or number == 0:
        return amount(number)
    if number < 0.995:
        return f"{number:.2f}"
    return f"{number:.1f}".removesuffix(".0")
