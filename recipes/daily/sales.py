"""Each night: wait for the files of three shops, clean them, and publish the table of the day."""

import csv
from dataclasses import dataclass
from datetime import date

from lake import SETTINGS, SHOPS, file_of

from flowctl import App, Composition, Fail, Retry, parallel

ZONE = "Europe/Berlin"
app = App("sales", env_file=[SETTINGS])


@dataclass
class Table:
    """The orders of all shops on one day."""

    day: date
    orders: int
    cents: int


@app.task(period="day", cron="30 2 * * *", timezone=ZONE, ready_by="07:00")
def daily(day: date) -> Composition[Table]:
    """Build the table of a day; the schedule passes yesterday."""
    files = arrived.s(day).options(deadline="12h")
    return files | parallel([clean.s(day, shop) for shop in SHOPS]) | merge.s(day) | check


@app.task
def arrived(day: date) -> None:
    """End when each shop has delivered its file; between the attempts, no worker is occupied."""
    if missing := [shop for shop in SHOPS if not file_of("in", day, shop).exists()]:
        raise Retry(f"no file of {', '.join(missing)}", after="5m")


@app.task(retry=2)
def clean(day: date, shop: str) -> None:
    """Write the orders of a shop, each once. A repeat replaces the file."""
    with file_of("in", day, shop).open(newline="") as source:
        orders = {order: int(cents) for order, cents in csv.reader(source)}
    with file_of("clean", day, shop).open("w", newline="") as target:
        csv.writer(target).writerows(orders.items())


@app.task
def merge(day: date) -> Table:
    """Sum up the cleaned files."""
    amounts = []
    for shop in SHOPS:
        with file_of("clean", day, shop).open(newline="") as source:
            amounts += [int(cents) for _, cents in csv.reader(source)]
    return Table(day, len(amounts), sum(amounts))


@app.task
def check(table: Table) -> Table:
    """Fail the day, so that nothing uses a table that cannot be right."""
    if table.cents <= 0:
        raise Fail(f"{table.orders} orders without revenue")
    return table


@app.task(period="week", timezone=ZONE, after=daily)
def weekly(monday: date, tables: list[Table]) -> int:
    """Write the revenue of a week, when its seven days are good."""
    cents = sum(table.cents for table in tables)
    file_of("reports", monday, "week").write_text(f"{monday},{cents}\n")
    return cents
