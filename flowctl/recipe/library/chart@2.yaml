network: chart
processors:
  chart:
    description: Chart the values that arrive; the cockpit draws them with the key s.
    source:
      code: |
        """Numbers for the charts of the cockpit."""

        from __future__ import annotations

        import re

        _WRITTEN = re.compile(r"([-+]?(?:[1-9]\d{0,2}([.,' ])\d{3}(?:\2\d{3})*|\d+))(?:(?!\2)[.,](\d+))?")
        """Digits, which may be in groups of three, and decimals after another mark."""


        def show(value: object) -> float | dict[str, float]:
            """Return the number that arrived, or the numbers in an object, each of which gets a chart.

            Numbers in texts are read, as CSV files contain them: 12.5, 12,5, 1,234.5 or 1.234,5. The names
            of other values in an object are printed. "1,234" fails, because it has two meanings.
            """
            if isinstance(value, dict):
                found = {name: _number(item, name) for name, item in value.items()}
                numbers = {name: number for name, number in found.items() if number is not None}
                if numbers:
                    if others := [name for name in found if name not in numbers]:
                        print("not drawn, because they are not numbers:", ", ".join(others))
                    return numbers
            elif (number := _number(value, "the value")) is not None:
                return number
            raise ValueError(f"no number to draw: {value!r:.100}")


        def _number(value: object, name: str) -> float | None:
            if isinstance(value, bool):
                return None
            try:
                number = float(_plain(value, name) if isinstance(value, str) else value)
            except (TypeError, OverflowError):
                return None
            return number if abs(number) < 1e300 else None


        def _plain(text: str, name: str) -> str | None:
            """Return a number in the notation of Python, or None if the text is not a number."""
            text = " ".join(text.split()).replace("\u2212", "-").replace("\u2019", "'")
            if re.fullmatch(r"[-+]?(\d+\.?\d*|\.\d+)([eE][-+]?\d+)?", text):
                return text
            if re.fullmatch(r"[-+]?[1-9]\d{0,2},\d{3}", text):
                meanings = f"{text.replace(',', '')} or {text.replace(',', '.')}"
                raise ValueError(f'{name}: "{text}" is ambiguous; write {meanings}')
            found = _WRITTEN.fullmatch(text)
            return f"{found[1].replace(found[2] or ' ', '')}.{found[3] or 0}" if found else None
    sockets: {show: show}
