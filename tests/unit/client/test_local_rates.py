"""A local flow enforces `rate` on its simulated clock."""

from flowctl import App
from flowctl.client.local_flow import LocalFlow

app = App("rates")
seen: list[object] = []


@app.task(rate="1/h")
def poll(number: int) -> None:
    seen.append(number)


@app.task(rate="1/h", limit={"concurrency": 1})
def poll_in_turn(number: int) -> None:
    seen.append(number)


@app.task
def note(text: str) -> None:
    seen.append(text)


@app.task(rate="1/s", batch={"size": 10, "wait": "2.5s"})
def store(numbers: list[int]) -> None:
    seen.append(numbers)


@app.task
def store_five() -> None:
    store.send_many(range(5))


def test_a_rate_delays_only_the_calls_of_its_task() -> None:
    for task in (poll, poll_in_turn):
        seen.clear()
        with LocalFlow() as flow:
            task.send_many([1, 2, 3])
            note.send("bystander")
            assert seen == [1, "bystander"]

            flow.advance("59m")
            assert seen == [1, "bystander"]
            flow.advance("2m")
            assert seen == [1, "bystander", 2]


def test_a_batch_fills_at_the_rate() -> None:
    seen.clear()
    with LocalFlow() as flow:
        store_five.send()
        assert seen == [[0, 1, 2]]
        flow.advance("1m")
    assert seen == [[0, 1, 2], [3, 4]]
