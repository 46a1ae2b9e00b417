"""The seeds that the tests run. `test_flows.py` runs them, and `make mutants` measures them."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from tests.simulation import histories, operations
from tests.simulation.course import Outcome
from tests.simulation.grammar import draw, draw_plugs
from tests.simulation.graph import Flow
from tests.simulation.series import SERIES


@dataclass(frozen=True)
class Seeds:
    name: str
    draw: Callable[[int], Flow]
    quick: Sequence[int]
    """The short selection, which `make mutants` runs by default."""
    slow: Sequence[int] = ()
    """The others. `make test-slow` runs both."""
    is_substantial: Callable[[list[Outcome]], bool] | None = None
    """Whether the flows of one test have done enough to show anything."""


def _most_are_accepted(outcomes: list[Outcome]) -> bool:
    return sum(bool(outcome.refusal) for outcome in outcomes) < len(outcomes) / 3


def _operations_took_place(outcomes: list[Outcome]) -> bool:
    return sum(outcome.operations for outcome in outcomes) > len(outcomes) / 2


def _processes_crashed(outcomes: list[Outcome]) -> bool:
    return _most_are_accepted(outcomes) and sum(o.crashes for o in outcomes) > len(outcomes) / 3


def _servers_were_down(outcomes: list[Outcome]) -> bool:
    return all(outcome.outages for outcome in outcomes)


def _calls_were_long(outcomes: list[Outcome]) -> bool:
    return any(o.claims for o in outcomes) and any(o.timeouts for o in outcomes)


def _advice_was_followed(outcomes: list[Outcome]) -> bool:
    return sum(outcome.followed for outcome in outcomes) > len(outcomes)


def _keys_have_restarted(outcomes: list[Outcome]) -> bool:
    return sum(outcome.restarted for outcome in outcomes) >= len(outcomes) / 3


def _names_before(*later: str) -> tuple[str, ...]:
    """Return the operations that existed when a seed was found."""
    return tuple(name for name in operations.NAMES if name not in later)


def _rare_history(seed: int) -> Flow:
    later = ("delete_socket", "purge_processor") if seed < 2500 else ("delete_socket",)
    return histories.with_operations(draw_plugs(seed), _names_before(*later))


def _repaired_history(seed: int) -> Flow:
    return histories.with_operations(draw(seed), _names_before("delete_socket"))


_EXTENDED = (
    *(2, 3, 4, 9, 14, 17, 20, 21, 23, 24, 25, 26, 28, 29, 35, 36, 37, 38, 39),
    *(51, 58, 60, 74, 75, 80, 86, 92, 93, 95, 104, 107, 108, 109, 113, 117, 125, 126, 130),
)
"""Of the first 130 seeds, those that reach the most logic of the engine for their CPU time."""
_ADVISED = (4, 6, 16, 20, 29, 30, 35, 185)
"""Among them are final failures, and runs that wait in joins, for a gather and behind a failed composition."""
_CORNERS = (
    *(
        4,
        5,
        14,
        16,
        39,
        162,
        166,
        183,
        186,
        196,
        200,
        227,
        264,
        288,
        388,
        591,
        919,
        1068,
        1463,
        2067,
    ),
    *(10, 24, 87, 94, 129, 248),
)
"""Each rare rule of the interpreter is in one of them; in the last six, a generator chooses branches."""
_REPAIRED_GUARDS = (
    *(333, 703, 1131, 2040, 2547, 2572, 3961, 4118, 4999, 5283, 5619, 6973, 7575, 9487, 9732),
    *(200047, 200084, 200113, 200190, 200196, 200242, 200253, 200265, 200282),
)

TESTED = (
    Seeds("flows", SERIES["flows"], range(25), range(25, 250), _most_are_accepted),
    Seeds("histories", SERIES["histories"], range(25), range(25, 50), _operations_took_place),
    Seeds("disturbances", SERIES["disturbances"], range(20), range(20, 45), _operations_took_place),
    Seeds("workers", SERIES["workers"], range(250, 267), range(267, 292), _processes_crashed),
    Seeds(
        "disturbed-workers",
        SERIES["disturbed-workers"],
        range(320, 325),
        range(325, 334),
        _operations_took_place,
    ),
    Seeds("single-starts", SERIES["single-starts"], range(4), range(4, 16), _processes_crashed),
    Seeds("outages", SERIES["outages"], (), (4, 5, 9, 13, 14, 16, 24), _servers_were_down),
    Seeds("long-calls", SERIES["long-calls"], (), (4, 5, 7, 19, 21, 33), _calls_were_long),
    Seeds("guards", SERIES["guards"], range(15), range(15, 40), _most_are_accepted),
    Seeds("extensions", SERIES["extensions"], _EXTENDED, (), _most_are_accepted),
    Seeds("advice", SERIES["advice"], (), _ADVISED, _advice_was_followed),
    Seeds(
        "releases",
        SERIES["releases"],
        (),
        (*range(8), 37, 81, 119, 88060789, 58413111, 62188031, 17864196),
        _operations_took_place,
    ),
    Seeds("events", SERIES["events"], (), range(16), _operations_took_place),
    Seeds("events-workers", SERIES["events-workers"], (), range(6), _processes_crashed),
    Seeds("late-daemons", SERIES["late-daemons"], (), range(17, 23), _processes_crashed),
    Seeds("restarts", SERIES["restarts"], (), range(8), _keys_have_restarted),
    Seeds("requests", SERIES["requests"], (), range(6), _most_are_accepted),
    Seeds("combined", SERIES["combined"], (), range(8), _most_are_accepted),
    Seeds(
        "combined-disturbances",
        SERIES["combined-disturbances"],
        (),
        range(15),
        _operations_took_place,
    ),
    Seeds("combined-workers", SERIES["combined-workers"], (), range(3), _processes_crashed),
    Seeds(
        "combined-disturbed-workers",
        SERIES["combined-disturbed-workers"],
        (),
        range(5),
        _operations_took_place,
    ),
    # These reach laws that the other quick seeds do not; see `test_laws.py`.
    Seeds("choices", SERIES["choices"], (), (*range(24), 40), _most_are_accepted),
    Seeds("corners", SERIES["corners"], (), _CORNERS, _most_are_accepted),
    Seeds("resumed-streams", SERIES["flows"], (39,)),
    Seeds("interrupted-guards", SERIES["guards"], (210, 931)),
    Seeds("delayed-histories", SERIES["histories"], (34, 817, 971)),
    # These once broke a law.
    Seeds("cyclic-steps", SERIES["workers"], (30,)),
    Seeds(
        "repaired-flows",
        SERIES["flows"],
        (358, 611, 5027),
        (3073, 19669, 16541038, 56420809, 91513261),
    ),
    Seeds("repaired-histories", _repaired_history, (23, 1006, 1007)),
    Seeds(
        "undone-removals",
        SERIES["histories"],
        (4066,),
        (2678, 3543, 3661, 4312, 4864, 7562, 82957795),
    ),
    Seeds(
        "lost-starts",
        SERIES["single-starts"],
        (),
        (1550, 2471, 2939, 3127, 3512, 4403, 4972, 48045439, 85721351),
    ),
    Seeds(
        "repaired-corners",
        SERIES["corners"],
        (),
        (
            85721411,
            51058341,
            8083073,
            68287892,
            85180175,
            63690471,
            6631311,
            10750626,
            10750944,
            71757377,
            71757436,
            27926415,
            55038671,
            30005087,
        ),
    ),
    Seeds("inner-failures", SERIES["choices"], (), (76596281,)),
    Seeds("returned-leases", SERIES["guards"], (), (5676228,)),
    Seeds("removed-gathers", SERIES["histories"], (), (9652007,)),
    Seeds(
        "former-names",
        SERIES["histories"],
        (9484,),
        (
            755,
            82728936,
        ),
    ),
    Seeds("retried-keys", SERIES["histories"], (), (763, 200175)),
    Seeds(
        "repaired-disturbances",
        SERIES["disturbances"],
        (111, 139, 1386),
        (695, 2549, 2892, 4524, 8996, 200173, 88060845, 68287963),
    ),
    Seeds(
        "repaired-guards",
        SERIES["guards"],
        (576, 1402, 1618, 2005, 2379, 2401, 2471, 3052, 4324, 6253),
        _REPAIRED_GUARDS,
    ),
    Seeds(
        "repaired-workers",
        SERIES["workers"],
        (0, 44, 147, 1047, 2104, 2231, 2908),
        (2081, 2356, 2549, 2682, 200047),
    ),
    Seeds(
        "repaired-disturbed-workers",
        SERIES["disturbed-workers"],
        (433, 612, 1010, 1228, 2360, 2522, 3044),
        (
            1624,
            2638,
            2652,
            2957,
            3122,
            3415,
            3956,
            200065,
            64198574,
            9651737,
            16963130,
            82957766,
            68287843,
        ),
    ),
    Seeds("returned-claims", SERIES["combined-disturbed-workers"], (), (95527000,)),
    Seeds("purged-keys", SERIES["combined-disturbed-workers"], (), (95412656, 16963296)),
    Seeds("cancelled-keys", SERIES["restarts"], (), (95412590, 95412614, 16962989, 91513211)),
    Seeds(
        "repaired-extensions",
        SERIES["extensions"],
        (136, 149),
        (
            145,
            193,
            196,
            16541013,
            32017039,
            88060780,
            95412584,
            9651752,
            9652090,
            91513238,
            92126124,
            7315307,
            30005055,
        ),
    ),
    Seeds(
        "repaired-advice",
        SERIES["advice"],
        (),
        (32017035, 88060781, 9651792, 35604755, 16962992, 82957646, 81759437),
    ),
    Seeds(
        "repaired-combined",
        SERIES["combined"],
        (),
        (
            25,
            10958627,
            10958633,
            10958655,
            16541000,
            9651935,
            16963175,
            57677857,
            56420668,
            8082955,
        ),
    ),
    Seeds(
        "repaired-combined-workers",
        SERIES["combined-workers"],
        (),
        (10958624, 16541042, 64198573, 95412608, 95412697, 82957661, 82957955),
    ),
    Seeds(
        "repaired-outages",
        SERIES["outages"],
        (),
        (
            3,
            44,
            81759447,
            8083000,
            45501719,
            88038879,
            88038908,
            85180141,
            15125391,
            15125419,
            15125470,
            15125595,
            15125619,
            15125651,
            63690486,
            63690754,
            63690867,
            6630737,
            6631014,
            6630861,
            3105175,
            3105186,
            10750434,
            10750594,
            72636046,
            72636069,
            27926479,
            23297123,
            85574651,
            30005043,
        ),
        _servers_were_down,
    ),
    Seeds(
        "repaired-long-calls",
        SERIES["long-calls"],
        (),
        (27, 58629442, 5529396, 50362387, 72635740, 72635794, 27926361),
    ),
    Seeds("repaired-requests", SERIES["requests"], (), (71230035, 71230045)),
    Seeds("rare-flows", draw_plugs, (8471, 10092, 12909, 17709, 19319)),
    Seeds("rare-histories", _rare_history, (480, 577, 646, 1470, 1718, 2604, 2991)),
    Seeds("rare-workers", SERIES["workers"], (), (37, 196)),
)
DRAWS = SERIES | {tested.name: tested.draw for tested in TESTED}
"""By the names that `make simulate ONLY="NAME SEED"` accepts."""
