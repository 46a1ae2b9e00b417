"""Themes map tones to styles.

For example, a theme decides the colour of `Tone.WARN`. Most themes use the background of the
terminal. Colours are from the 256-colour table, whose escape sequences are short.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property

from rich.style import Style
from textual.theme import Theme

from flowctl.errors import InvalidInput
from flowctl.output.render.basics.tones import Tone

DEFAULT = "dark"


@dataclass(frozen=True)
class ColorTheme:
    """A theme."""

    name: str
    summary: str
    """What it is for."""
    tones: Mapping[Tone, str]
    cursor: str
    """Applied to the selected row."""
    marked: str
    bar: str
    """The lines at the top and at the bottom."""
    ground: str = "none"
    """The background of all other cells; none for that of the terminal."""
    background: str = "ansi_default"
    foreground: str = "ansi_default"
    dark: bool = True

    @cached_property
    def styles(self) -> dict[Tone, Style]:
        """The style of each tone."""
        return {tone: Style.parse(self.tones.get(tone, "none")) for tone in Tone}

    @cached_property
    def over(self) -> dict[str, Style]:
        """The styles below others (`ground`, `bar`) or above them (`cursor`, `marked`, `stale`)."""
        parsed = {
            "cursor": self.cursor,
            "marked": self.marked,
            "stale": "dim",
            "bar": self.bar,
            "ground": self.ground,
        }
        return {name: Style.parse(text) for name, text in parsed.items()}

    def style(self, tone: Tone, under: str = "", over: str = "") -> Style:
        """Return the style of a tone on a background, with an overlay."""
        tone_style = self.styles[tone]
        ground = self.over[under or "ground"]
        if not over:
            return _reverse(ground, tone_style) if ground.reverse else ground + tone_style
        laid = self.over[over]
        if laid.reverse:
            return _reverse(laid, tone_style)
        # Mixing the colours of an overlay with those of a chip could result in black on black.
        halved = tone_style.bgcolor is not None and (laid.color is None or laid.bgcolor is None)
        return ground + tone_style + (laid.without_color if halved else laid)

    def theme(self) -> Theme:
        """Return it as a theme of Textual."""
        return Theme(
            name=f"flowctl-{self.name}",
            primary="ansi_blue",
            background=self.background,
            surface=self.background,
            panel=self.background,
            boost=self.background,
            foreground=self.foreground,
            dark=self.dark,
            variables={
                "ansi-background": "ansi_black" if self.dark else "ansi_white",
                "ansi-foreground": "ansi_white" if self.dark else "ansi_black",
            },
            ansi=True,
        )


def _reverse(ground: Style, style: Style) -> Style:
    """Return a style on reversed text, where each colour would become a separate patch.

    Reversed styles stay visible as the only text that is not reversed.
    """
    if style.bgcolor is not None:
        return style
    if style.reverse:
        return style + Style(reverse=False)
    return style.without_color + ground


THEMES = {
    color_theme.name: color_theme
    for color_theme in (
        ColorTheme(
            "dark",
            "for dark terminals; keeps the background",
            {
                Tone.STRONG: "bold", Tone.DIM: "color(247)", Tone.HEAD: "bold color(75)",
                Tone.NAME: "color(153)", Tone.GOOD: "color(114)", Tone.WARN: "color(221)",
                Tone.BAD: "color(210)", Tone.NOTE: "color(117)",
                Tone.CHIP: "bold color(16) on color(221)", Tone.MATCH: "color(16) on color(221)",
                Tone.ERROR_LINE: "color(210)", Tone.BACK_LINE: "color(117)",
                Tone.HERE: "bold color(16) on color(117)",
                Tone.FRAME: "color(241)", Tone.FOCUS: "color(75)", Tone.TITLE: "bold color(252)",
                Tone.KEY: "bold color(117)", Tone.IN: "color(75)", Tone.OUT: "color(114)",
                Tone.WAITING: "color(221)", Tone.TIME: "color(183)", Tone.VALUE: "color(80)",
            },
            cursor="on color(237)", marked="bold color(221)", bar="on color(235)",
        ),
        ColorTheme(
            "light",
            "black on white",
            {
                Tone.PLAIN: "color(235)", Tone.STRONG: "bold color(16)", Tone.DIM: "color(241)",
                Tone.HEAD: "bold color(25)", Tone.NAME: "color(18)", Tone.GOOD: "color(22)",
                Tone.WARN: "color(94)", Tone.BAD: "bold color(124)", Tone.NOTE: "color(25)",
                Tone.CHIP: "bold color(231) on color(94)", Tone.MATCH: "color(16) on color(221)",
                Tone.ERROR_LINE: "color(124)", Tone.BACK_LINE: "color(25)",
                Tone.HERE: "bold color(231) on color(25)",
                Tone.FRAME: "color(245)", Tone.FOCUS: "color(25)", Tone.TITLE: "bold color(238)",
                Tone.KEY: "bold color(25)", Tone.IN: "color(25)", Tone.OUT: "color(22)",
                Tone.WAITING: "color(94)", Tone.TIME: "color(90)", Tone.VALUE: "color(23)",
            },
            cursor="on color(153)", marked="bold color(94)", bar="on color(254)",
            ground="on color(231)", background="#ffffff", foreground="#262626", dark=False,
        ),
        ColorTheme(
            "contrast",
            "high contrast, white on black",
            {
                Tone.PLAIN: "color(231)", Tone.STRONG: "bold color(231)", Tone.DIM: "color(252)",
                Tone.HEAD: "bold underline color(231)", Tone.NAME: "bold color(231)",
                Tone.GOOD: "bold color(46)", Tone.WARN: "bold color(226)",
                Tone.BAD: "bold color(231) on color(160)", Tone.NOTE: "bold color(51)",
                Tone.CHIP: "bold color(16) on color(226)",
                Tone.MATCH: "bold color(16) on color(226)",
                Tone.ERROR_LINE: "bold color(203)", Tone.BACK_LINE: "bold color(51)",
                Tone.HERE: "bold color(16) on color(51)",
                Tone.FRAME: "color(250)", Tone.FOCUS: "bold color(51)",
                Tone.TITLE: "bold color(231)",
                Tone.KEY: "bold color(51)", Tone.IN: "color(51)", Tone.OUT: "color(46)",
                Tone.WAITING: "color(226)", Tone.TIME: "color(213)", Tone.VALUE: "color(231)",
            },
            cursor="color(16) on color(231)", marked="bold color(226)", bar="on color(235)",
            ground="on color(16)", background="#000000", foreground="#ffffff",
        ),
        ColorTheme(
            "colorblind",
            "blue and orange instead of green and red",
            {
                Tone.STRONG: "bold", Tone.DIM: "color(247)", Tone.HEAD: "bold color(75)",
                Tone.NAME: "color(153)", Tone.GOOD: "color(74)", Tone.WARN: "color(214)",
                Tone.BAD: "bold underline color(208)", Tone.NOTE: "color(117)",
                Tone.CHIP: "bold color(16) on color(214)", Tone.MATCH: "color(16) on color(214)",
                Tone.ERROR_LINE: "color(208)", Tone.BACK_LINE: "color(117)",
                Tone.HERE: "bold color(16) on color(117)",
                Tone.FRAME: "color(241)", Tone.FOCUS: "color(75)", Tone.TITLE: "bold color(252)",
                Tone.KEY: "bold color(117)", Tone.IN: "color(252)", Tone.OUT: "color(74)",
                Tone.WAITING: "color(227)", Tone.TIME: "color(183)", Tone.VALUE: "color(152)",
            },
            cursor="on color(237)", marked="bold color(214)", bar="on color(235)",
        ),
        ColorTheme(
            "ansi",
            "the 16 colours of the terminal",
            {
                Tone.STRONG: "bold", Tone.DIM: "dim", Tone.HEAD: "bold blue", Tone.NAME: "cyan",
                Tone.GOOD: "green", Tone.WARN: "yellow", Tone.BAD: "bold red", Tone.NOTE: "blue",
                Tone.CHIP: "black on yellow", Tone.MATCH: "black on yellow",
                Tone.ERROR_LINE: "red", Tone.BACK_LINE: "cyan",
                Tone.HERE: "reverse bold",
                Tone.FRAME: "dim", Tone.FOCUS: "blue", Tone.TITLE: "bold",
                Tone.KEY: "bold cyan", Tone.IN: "blue", Tone.OUT: "green",
                Tone.WAITING: "yellow", Tone.TIME: "magenta", Tone.VALUE: "cyan",
            },
            cursor="reverse", marked="bold yellow", bar="reverse",
        ),
        ColorTheme(
            "mono",
            "no colours",
            {
                Tone.STRONG: "bold", Tone.DIM: "dim", Tone.HEAD: "bold underline",
                Tone.NAME: "none", Tone.BAD: "bold", Tone.CHIP: "reverse bold",
                Tone.MATCH: "reverse", Tone.NOTE: "bold",
                Tone.HERE: "reverse bold",
                Tone.FRAME: "dim", Tone.FOCUS: "bold", Tone.TITLE: "bold", Tone.KEY: "bold",
            },
            cursor="reverse", marked="bold", bar="reverse",
        ),
    )
}  # fmt: skip
"""All themes by name."""


def choose(name: str, environ: Mapping[str, str]) -> str:
    """Return the requested theme, or the default for the terminal.

    Raises:
        InvalidInput: there is no such theme.
    """
    if name in THEMES:
        return name
    if name:
        raise InvalidInput(f'unknown theme "{name}"', remedy="one of " + ", ".join(THEMES))
    if environ.get("NO_COLOR") or environ.get("TERM") in ("dumb", "vt100", "vt220"):
        return "mono"
    few = "256" not in environ.get("TERM", "") and not environ.get("COLORTERM")
    return "ansi" if few else DEFAULT


_SPARSE = frozenset({"linux", "vt100", "vt102", "vt220", "ansi"})
"""Terminals whose fonts lack most non-ASCII characters: the Linux console has at most 512."""


def is_plain(environ: Mapping[str, str], encoding: str) -> bool:
    """Return whether a terminal supports only ASCII, by its name and the locale."""
    locale = next(
        (environ[name] for name in ("LC_ALL", "LC_CTYPE", "LANG") if environ.get(name)), ""
    )
    return (
        environ.get("TERM", "") in _SPARSE
        or locale in ("C", "POSIX")
        or "utf" not in encoding.lower()
    )
