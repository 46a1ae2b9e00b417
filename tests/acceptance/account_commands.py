"""One use of each command of flowctl, by the right that it requires at the servers.

Commands of a line build on each other. Words in braces are replaced by the test.
"""

from collections.abc import Iterable, Iterator

from flowctl.base.exit_codes import CONFLICT, NOT_FOUND
from flowctl.model.cluster.access import Right
from tests.surface.listing import options

OPEN = """
    run; try; explain; import; ui; listen; up; down; info; serve; completion; version; doctor; report; get; describe
    demo; dev; init; help; recover
    config view; config path; context ls; context show; context use; context add; context import; context rm
    host install; host upgrade; host status; host remove; host passwd; host recover
    resident settle; resident look; resident leave; resident passwd; resident try
    resident daemons; resident halt; resident timer; resident backup; resident check
    service install; service uninstall; service status; user rm
    rollout status; rollout promote; rollout abort
"""
"""Commands that need no right at the servers, never end, are other names of tested ones, or need a canary
(`test_state_rollouts.py` checks their rights)."""
READ = """
    status; ls processors; show processor price; top; graph; tree; why price; events; history; trace {call}
    result {call}; find 4711; export; plan -; diff -; whoami; versions shop; logs -n shop
    alerts ls; alerts rules; errors ls; errors explain; errors show {failed}; queue ls; schedule ls; periods idle.held; gate ls; gate show valve
    task ls; task functions price; task code price.echo; data ls rates; user ls; user show {me}; secret ls
    store ls; library ls; library search csv; library show http-request; wait processor price --for ready; db check
"""
IN_NETWORK = {
    Right.SEND: """
        call price.echo 1; send price.echo 1; send price.echo 1 --delay 1s; replay {call}; cancel {queued}
        data emit rates; schedule fire idle.held
    """,
    Right.APPROVE: "approve {approved} -m fine; reject {rejected}",
    Right.OPERATE: """
        kill {worker} -y
        scale price=2; undo; redo; scale price=3
        stop price; start price; pause price; resume price; restart price
        lock processor price; unlock processor price
        gate close valve; gate open valve
        errors retry {failed}
        errors rm {gone}
        schedule backfill idle.held --from {start} --to {end}
        queue peek idle.echo; queue move idle.echo idle.fail; queue rm idle.fail {waiting}
        send idle.echo 1; queue purge idle.echo -y
        queue retry price.fail; queue trash --empty -y
    """,
    Right.DEVELOP: """
        apply - -y
        add processor {new} --command cat; update processor {new} --timeout 5s; delete processor {new} -y
        add socket idle.{new} --task echo; update socket idle.{new} --interval 2h; delete socket idle.{new} -y
        add plug idle.echo price.echo --name {new}; update plug {new} --target price.fail; delete plug {new} -y
        add deployment price --agent a1 --name {new}; delete deployment {new} -y
        edit processor idle -y
        task edit price.echo; update task price.echo --reset
        schedule set idle.echo --every 1h; schedule pause idle.echo; schedule resume idle.echo; schedule rm idle.echo
        data add rates {new} --json -; delete socket rates.{new} -y
        copy processor rates {new}; rename processor {new} {new}2; delete processor {new}2 -y
        library insert kept --into shop --as {new}; library update {new} -y; delete processor {new} -y
        secret set shop/{new}; secret rm shop/{new}
        restore shop@2 -y
    """,
    Right.ADMINISTER: """
        user add {new}; user update {new} --role admin; user passwd {new}; user delete {new} -y
        token add {new}; token ls; token rm {new}
        alerts set -; gc; db json; db dump
    """,
}
"""Commands that an account for one network may use, apart from those of administrators."""
EVERYWHERE = {
    Right.READ: "alerts channels",
    Right.OPERATE: """
        agent drain a1; agent resume a1
        agent stop {old}
        agent rm {old} -y
        alerts test
    """,
    Right.DEVELOP: """
        add network {new}; copy network {new} {new}2; rename network {new} {new}3; delete network {new}3 -y
        library add {new} shop/rates; library delete {new} -y
        secret reencrypt
    """,
    Right.ADMINISTER: """
        secret new-key; store set default
        alerts set-channel {new}; alerts rm-channel {new}
    """,
}
"""Commands for accounts that are not limited to networks: hosts, keys and the library belong to none."""
OWNER = "db init; db migrate; db load -; db drop -y; backup /tmp/refused.backup"
"""Commands for the owner of the tables."""
REFUSED = {
    "queue rm": "queue rm idle.echo {waiting}", "rename processor": "rename processor kept other",
    "copy network": "copy network shop other", "rename network": "rename network kept3 other",
    "undo": "undo {change}", "redo": "redo {undone}", "start": "start idle", "resume": "resume idle",
    "unlock": "unlock processor guarded", "gate open": "gate open shut", "agent resume": "agent resume paused", "schedule pause": "schedule pause idle.kept",
    "schedule resume": "schedule resume idle.held", "schedule rm": "schedule rm idle.kept",
}  # fmt: skip
"""What accounts without the right try instead, because an earlier command of the line would have prepared it."""
STDIN = {"alerts set": "", "alerts set-channel": "socket:shop/price.echo#wait=1d&severity=critical"}
"""The input of commands that read no recipe."""
CODES = {"user update": NOT_FOUND, "db load": CONFLICT}
"""Exit codes of refusals other than those for a missing right: of hidden accounts, and of a database with data."""
PREPARED = """
stop idle
gate close shut
lock processor guarded
data add rates kept --json -
copy processor rates kept2
add plug idle.fail price.echo --name kept
add deployment idle --agent a1 --name kept
schedule set idle.kept --every 1h
secret new-key
secret set shop/kept
secret new-key
library add kept shop/rates
library insert kept --into shop --as kept
update processor rates --description new
library add kept shop/rates
add network kept3
user add kept
token add kept
scale rates=2
undo
scale idle=3
"""
"""Commands that make what those accounts try to change."""
EDITOR = """#!/bin/sh
sed -i -e "s/description: .*/description: edited $$/" -e "s/return value.*/return value  # $$/" "$1"
"""
"""Changes a recipe, or the code of a function, each time in another way."""
UNRECORDED = frozenset(
    {"call", "send", "replay", "data emit", "schedule fire", "queue peek", "token ls", "gc", "db json",
     "db dump", "secret reencrypt", "library update", "alerts test", "alerts channels"}
)  # fmt: skip
"""Commands that need a right, but only send or read, or find nothing to change here: the history has all others."""
UNLOCKED = UNRECORDED - {"library update"} | {
    "cancel",
    "unlock",
    "queue trash",
    "approve",
    "reject",
}
"""Commands that a lock of the network does not prevent here: no network has that call, the trash is empty, and
decisions are part of the work of a network, as sends are."""
_MAKING = {"add", "copy", "insert"}


def lines(text: str) -> Iterator[list[str]]:
    """Yield the commands of each line."""
    for line in text.strip().splitlines():
        yield [command.strip() for command in line.split(";")]


def leaf(command: str) -> str:
    """Return the name of a command without its arguments."""
    words = command.split()
    return next(name for name in (" ".join(words[:2]), words[0]) if name in LEAVES)


def refused_commands(commands: Iterable[str]) -> Iterator[str]:
    """Yield the commands of a line for an account that may use none of them.

    They change the object `kept`, which exists, where others change the one that they made.
    """
    for command in commands:
        tried = REFUSED.get(leaf(command), command)
        yield tried if _MAKING & set(command.split()[:2]) else tried.replace("{new}", "kept")


def _leaves() -> set[str]:
    names = [name.removeprefix("flowctl ") for name in options() if " -" not in name]
    return {name for name in names if not any(other.startswith(f"{name} ") for other in names)}


LEAVES = _leaves() - {"flowctl"}
"""All commands and subcommands of the command line."""
USED = {
    leaf(command)
    for text in (OPEN, READ, OWNER, *IN_NETWORK.values(), *EVERYWHERE.values())
    for commands in lines(text)
    for command in commands
}
