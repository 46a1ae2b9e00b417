"""Replays a call as `flowctl replay ID` does."""

from collections.abc import Sequence

from flowctl.model.calls.repeats import Repeat
from flowctl.services.control import Control
from flowctl.services.repairs import plans
from flowctl.services.repairs.replaying import Replay


def replay(control: Control, call_id: str, *, alone: bool = False) -> Sequence[Repeat]:
    planned = plans.plan(control, Replay([call_id], alone=alone))
    return plans.carry_out(control, planned, is_confirmed=True).repeats
