"""An app with periods."""

from datetime import date, datetime

from flowctl import App

app = App("nightly", concurrency=2)


@app.task(period="hour")
def hourly(hour: datetime) -> int:
    return hour.hour


@app.task(period="day", after=hourly)
def daily(day: date, hours: list[int]) -> int:
    return sum(hours)


@app.task(period="day")
def alone(day: date) -> int:
    return day.day
