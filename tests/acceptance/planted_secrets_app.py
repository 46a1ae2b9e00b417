"""Tasks that get secrets in all ways, and print them as programs do."""

import base64
import json
import os
from pathlib import Path
from urllib.parse import quote, quote_plus

from flowctl import App, Composition, Context, Failure

FILE = Path("values.json")
"""The values for `env`; the upload omits this file, so that the code contains none."""
VALUES = json.loads(FILE.read_text()) if FILE.exists() else {}

app = App(
    "vault",
    retry=0,
    env={**VALUES, "ZONE": "north", "BANK": {"secret": "bank"}},
    env_file=".env",
)
app.processor("idle")
NAMES = ("API_TOKEN", "DATABASE_URL", "BANK", "STRIPE_KEY")


def printed_forms(secret: str) -> list[str]:
    """Return what programs write of a value."""
    data = secret.encode()
    return [
        secret,
        repr(data),
        ascii(secret),
        json.dumps(secret),
        repr(json.dumps(secret)),
        quote(secret),
        quote_plus(secret),
        data.hex(),
        base64.b64encode(data).decode(),
        base64.b64encode(b"me:" + data).decode(),
        base64.b64encode(b"user:" + data).decode(),
    ]


@app.task
def lengths() -> list[int]:
    return [len(os.environ.get(name, "")) for name in NAMES]


@app.task
def files() -> list[str]:
    return sorted(path.name for path in Path().iterdir() if path.is_file())


@app.task
def spill() -> None:
    secrets = [os.environ[name] for name in NAMES if name != "DATABASE_URL"]
    forms = [form for secret in secrets for form in printed_forms(secret)]
    print(*forms, os.environ["DATABASE_URL"], sep="\n")
    raise ValueError(*forms)


@app.task
def log_in(user: str, password: str, note: str = "", needs: str = "") -> int:
    print(user, *printed_forms(password), note, sep="\n")
    if needs and not Path(needs).exists():
        raise PermissionError(password.encode())
    return len(password + note)


@app.task
def handle(failure: Failure) -> int:
    print(failure.input)
    return len(failure.input["password"])


@app.task
def guarded(user: str, password: str) -> Composition[int]:
    return log_in.s(user, password, needs="/missing").catch(handle)


@app.task(context=True)
def disclose(context: Context) -> list[str]:
    context.emit("data", {"key": os.environ["BANK"]})
    context.emit("log", f"key {os.environ['BANK']}")
    return [f"is {os.environ['BANK']}", "open"]


@app.task(processor="idle")
def later(api_token: str) -> None:
    pass


@app.task(processor="idle")
def remember(note: str) -> None:
    pass
