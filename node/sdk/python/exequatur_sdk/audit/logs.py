"""The section "Verification": what the files of one log prove."""

import re
from collections.abc import Sequence
from dataclasses import dataclass, field

from . import deletions, spans
from .deletions import Deleted, Deletion
from .files import Bundle, Refused, require
from .keys import Checkpoint, Key, TooFewCosignatures
from .records import Heartbeat, Json, Loss, is_number
from .spans import Span
from .tiles import Tiles
from .times import Borders, Period, Roster

_HEAD = re.compile(r"heads/(0|[1-9][0-9]{0,19})(?:\.(0|[1-9][0-9]{0,19}))?")
_CONTENT = re.compile(r"content/(0|[1-9][0-9]{0,19})\.(records|hashes)")


def _promised(names: Sequence[str], size: int) -> list[Span]:
    """Returns the records that an archive says it has got, as the paragraph "Content" defines them."""
    matches = filter(None, map(_CONTENT.fullmatch, names))
    changes = sorted((int(match[1]), match[2] == "hashes") for match in matches if is_number(int(match[1])))
    promised = []
    start = None
    for number, is_hashes in changes:
        if is_hashes and start is not None:
            promised.append((start, number - number % 256))
            start = None
        elif not is_hashes and start is None:
            start = number
    if start is not None:
        promised.append((start, size))
    return spans.within(promised, 0, size)


@dataclass
class Log:
    """A log whose checkpoint and files are verified."""

    region: str
    log: str
    checkpoint: Checkpoint
    cosigners: dict[str, int]  # the time of each region's cosignature
    witnesses: int
    unwitnessed_size: int | None
    borders: Borders | None = None  # only if there is a period
    continues: int = 0
    without_leaves: int = 0
    expired_before: int = 0
    verified_files: int = 0
    proven: list[Span] = field(default_factory=list)
    promised: list[Span] = field(default_factory=list)
    last_times: dict[int, int] = field(default_factory=dict)  # of the last record of each proven range, by its number
    losses: list[Loss] = field(default_factory=list)
    deletions: list[Deletion] = field(default_factory=list)  # those that this log has, of any log of the region
    roster: Roster = field(default_factory=Roster)
    deleted: list[Deleted] = field(default_factory=list)
    named_until: int | None = None  # the end of a deletion that reaches beyond every checkpoint

    @property
    def size(self) -> int:
        return self.checkpoint.size

    @property
    def absent(self) -> list[Span]:
        return spans.others(self.proven + [(start, end) for start, end, _ in self.deleted], self.size)

    @property
    def end(self) -> int | None:
        """The time of the latest cosignature, or else that of the checkpoint's last record."""
        return max(self.cosigners.values(), default=self.last_times.get(self.size - 1))

    @property
    def has_gap(self) -> bool:
        if not self.proven:
            return False
        start = max(min(self.proven[0][0], self.continues or self.size), self.expired_before)
        return bool(spans.within(self.absent, start, self.proven[-1][1]))

    @property
    def lacks_promised(self) -> bool:
        return any(spans.within(self.absent, start, end) for start, end in self.promised)

    def note(self, number: int, record: Json) -> None:
        """Takes the next proven record. Raises Refused."""
        start = number
        if self.proven and self.proven[-1][1] == number:
            start = self.proven.pop()[0]
            del self.last_times[number - 1]
        self.proven.append((start, number + 1))
        self.last_times[number] = record["at"]
        if self.borders:
            self.borders.note(number, record["at"])
        if loss := Loss.of(number, record):
            self.losses.append(loss)
        elif deletion := Deletion.of(self.log, number, record):
            self.deletions.append(deletion)
        elif heartbeat := Heartbeat.of(record):
            self.roster.note(heartbeat)

    def find_deleted(self, region_logs: Sequence["Log"]) -> None:
        """Sets `deleted` from the deletions in the logs of the region. Raises Refused."""
        own = [deletion for log in region_logs for deletion in log.deletions if deletion.of_log == self.log]
        last = max((end for deletion in own for _, end in deletion.spans), default=0)
        self.named_until = last if last > (self.unwitnessed_size or self.size) else None
        lacking = spans.others(self.proven, self.size)
        self.deleted = [] if self.named_until else deletions.deleted(own, lacking, self.last_times)

    def as_json(self) -> Json:
        absent = self.absent
        report: Json = {
            "region": self.region,
            "log": self.log,
            "size": self.size,
            "root": self.checkpoint.root.hex(),
            "cosigners": self.cosigners,
            "witnesses": self.witnesses,
            "continues": self.continues,
            "proven": spans.as_json(self.proven),
            "deleted": spans.as_json(spans.others(self.proven + absent, self.size)),
            "absent": spans.as_json(absent),
            "losses": [{"record": loss.record, "of_log": loss.of_log} for loss in self.losses],
            "without_leaves": self.without_leaves,
            "expired_before": self.expired_before,
        }
        optional = {"unwitnessed_size": self.unwitnessed_size, "named_until": self.named_until}
        report |= {"promised": spans.as_json(self.promised)} if self.promised else {}
        return report | {name: value for name, value in optional.items() if value}


@dataclass(frozen=True)
class LogVerifier:
    """Verifies the logs of a bundle, each alone."""

    bundle: Bundle
    keys: Sequence[Key]
    earlier: Sequence[Checkpoint]
    quorum: int | None
    period: Period | None

    def verify(self, region: str, number: str, names: Sequence[str], may_have_expired: bool) -> Log | None:
        """Returns None if the log has expired. Raises Refused. `names` are relative to the log's folder."""
        matches = filter(None, map(_HEAD.fullmatch, names))
        heads = sorted((int(match[1]), int(match[2] or 0), match[0]) for match in matches)
        heads = [head for head in heads if is_number(head[0]) and is_number(head[1])]
        log = self._signed(region, number, heads)
        tiles = Tiles(self.bundle, f"{region}/{number}", names, log.size)
        log.promised = [] if may_have_expired else _promised(names, log.size)
        sizes = sorted({size for size, _, _ in heads})
        leaves_from = sizes[0] if sizes else None
        if may_have_expired and not tiles.has_beginning:
            old_end = tiles.old_end(sizes)
            tiles.expire(old_end)
            if old_end == log.size and not tiles.has_partial_tiles:
                return None
            leaves_from = old_end
            log.expired_before = tiles.expired_before

        require(tiles.root(log.size) == log.checkpoint.root, "the tiles do not give the root of the checkpoint")
        for old in self.earlier:
            if old.origin == log.checkpoint.origin:
                require(old.size <= log.size, f"the log is shorter than the earlier checkpoint of size {old.size}")
                is_continued = tiles.root(old.size) == old.root
                require(is_continued, f"the log does not continue the earlier checkpoint of size {old.size}")
                log.continues = max(log.continues, old.size)
        log.borders = Borders(self.period) if self.period else None
        for index in sorted(tiles.record_files):
            for position, record in tiles.records(index):
                log.note(position, record)
        for level, index in sorted(tiles.hashes):
            tiles.tile(level, index)
        if leaves_from is not None:
            for index in range(leaves_from >> 8, (log.size + 255) >> 8):
                tiles.tile(0, index)
            log.without_leaves = log.size - tiles.leaves
        log.verified_files = 1 + len(tiles.hashes) + len(tiles.record_files)
        return log

    def _signed(self, region: str, log: str, heads: Sequence[tuple[int, int, str]]) -> Log:
        """Chooses the checkpoint that counts. `heads` has `SIZE`, `N` and the name of each head, in ascending order."""
        candidates: list[tuple[int | None, str]] = [(size, name) for size, _, name in reversed(heads)]
        candidates = candidates or [(None, "checkpoint")]
        shortages = []
        for size, name in candidates:
            path = f"{region}/{log}/{name}"
            checkpoint = Checkpoint(self.bundle.read(path), path, Refused)
            require(size in (None, checkpoint.size), f"{path} has another size")
            try:
                cosigners, witnesses = checkpoint.cosigners(region, log, self.keys, self.quorum)
            except TooFewCosignatures as shortage:
                shortages.append(shortage)
                continue
            greatest = candidates[0][0]
            return Log(region, log, checkpoint, cosigners, witnesses, greatest if greatest != size else None)
        raise shortages[0]
