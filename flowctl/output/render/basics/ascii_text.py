"""Drawings for terminals that have only ASCII."""

from flowctl.base.text.braille import PLAIN_DOTS

_PLAINER = str.maketrans(
    {
        **dict.fromkeys("─━═╌┄┅╴╶┈╍", "-"),
        **dict.fromkeys("│┃║╎┆┇┊╏", "|"),
        **dict.fromkeys("┌┐└┘├┤┬┴┼╭╮╰╯╔╗╚╝╪", "+"),
        **dict.fromkeys("▲△", "^"),
        **dict.fromkeys("▼▽▾", "v"),
        **dict.fromkeys("▶►→▸", ">"),
        **dict.fromkeys("◀◄←◂", "<"),
        **dict.fromkeys("●◆■█▮▉▊▋▌▀▒▓", "#"),
        **dict.fromkeys("▍▎▏", "-"),
        **dict.fromkeys("○◌◇□▯", "o"),
        **dict(zip("▁▂▃▄▅▆▇", "_.-=+*%", strict=True)),
        **dict.fromkeys("·•∙", "."),
        **dict.fromkeys("⏸‖", "="),
        **dict.fromkeys("…≈", "~"),
        "✓": "v",
        "✗": "x",
        "µ": "u",
        "░": ".",
        "↻": "@",
        "◷": "+",
        **dict.fromkeys("\u00a0\u2007\u2009\u202f\u3000", " "),
        "↑": "^",
        "↓": "v",
        **{chr(0x2801 + dots): "#" for dots in range(255)},
        **{chr(code): mark for code, mark in PLAIN_DOTS.items()},
        chr(0x2800): " ",
        **dict.fromkeys("┏┓┗┛┠┨┯┷╠╣╦╩═║▐", "#"),
    }
)


def to_ascii(text: str) -> str:
    """Return a text in ASCII with the same width.

    >>> to_ascii("par…rows ▲ ─"), to_ascii("ø")
    ('par~rows ^ -', '?')
    """
    if text.isascii():
        return text
    return "".join(char if char.isascii() else "?" for char in text.translate(_PLAINER))
