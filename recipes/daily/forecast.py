"""A second app, which follows the days of `sales` without importing it."""

from datetime import date, timedelta

from lake import SETTINGS, file_of

from flowctl import App

app = App("forecast", env_file=[SETTINGS])


@app.task(period="day", timezone="Europe/Berlin", after="sales/daily")
def predict(day: date, table: dict[str, int | str]) -> None:
    """Expect as many orders on the same day of the next week."""
    target = day + timedelta(weeks=1)
    file_of("forecasts", target, "orders").write_text(f"{target},{table['orders']}\n")
