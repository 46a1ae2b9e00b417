"""The findings about checkouts into which tasks have written."""

from collections.abc import Iterator, Sequence

from flowctl.base.text.formatting import plural
from flowctl.model.cluster.findings import Finding, Severity
from flowctl.model.cluster.fleet import WrittenCopy
from flowctl.portable.tasks.lasting_folder import FILES_VARIABLE

_REMEDY = (
    "other versions and hosts do not see these files, "
    "and the copy is kept until you move or delete "
    f"them; write to an absolute path, such as ${FILES_VARIABLE}"
)


def of_agent(agent: str, copies: Sequence[WrittenCopy]) -> Iterator[Finding]:
    """Yield one finding for each network; `copies` are ordered by last write, the latest first."""
    for network in dict.fromkeys(copy.network for copy in copies):
        latest, *earlier = (copy for copy in copies if copy.network == network)
        location = f"{agent}:{latest.folder}"
        text = f"tasks of {network} wrote {_files(latest)} into a copy of their code: {location}"
        if earlier:
            others = ", ".join(copy.folder.rpartition("/")[2] for copy in earlier)
            text += f", and into {plural(len(earlier), 'earlier version')} beside it: {others}"
        yield Finding("files", Severity.WARNING, text, _REMEDY, kind="agent", name=agent)


def _files(copy: WrittenCopy) -> str:
    """Return the written files for a sentence.

    >>> _files(WrittenCopy(network="shop", folder="/copy", count=2, files=()))
    '2 files'
    """
    if not copy.files:
        return plural(copy.count, "file")
    named = ", ".join(copy.files)
    others = copy.count - len(copy.files)
    return f"{named} and {others:,} more" if others else named
