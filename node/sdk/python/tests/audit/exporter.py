"""Random regions, and an exporter without keys who chooses checkpoints, records and files.

This takes long, so its name keeps it from `unittest discover`. `cases.py` runs it.
"""

import collections
import random

from .kit import A, B, C, Case, Scene, beat, checkpoint, ended, loss, period_options, pruning, token

CASES = 300
END = 6000  # No record is later.


class History:
    """What the nodes of a region have truly recorded. Log B may end, and log C may continue it."""

    def __init__(self, draw):
        self.draw = draw
        self.stop = draw.choice((None, draw.randrange(500, 5000)))
        self.lost = []  # the records that log B has lost
        self.end = None
        self.logs = {B: self.write(0, self.stop or END, B)}
        if self.stop:
            if draw.random() < 0.5:
                kept = max(1, len(self.logs[B]) - draw.randrange(1, 30))
                self.lost = self.logs[B][kept:]
                del self.logs[B][kept:]
            lost_from = min((record["at"] for record in self.lost), default=None)
            self.end = ended(B, len(self.logs[B]), self.stop, lost_from)
            # The other nodes learn of the end, and of the next log, only later.
            self.known_from = self.stop + draw.randrange(1, 900)
            if self.lost:
                first = loss(self.stop, B, lost_from, self.stop, "log_continued")
                self.logs[C] = [first, *self.write(self.stop + 20, END, C)]
        self.logs[A] = self.write(0, END, A)

    def write(self, start, end, log):
        records = []
        step = self.draw.choice((9, 15, 200))
        for now in range(start + 20, end, step):
            if self.draw.random() < step / 300:
                is_known = self.end and now >= self.known_from
                records.append(beat(now, A, *([self.end, *[C] * bool(self.lost)] if is_known else [B])))
            else:
                records.append(token(now - self.draw.randint(0, 20)))
        return records

    def prune(self):
        """Lets log A name the oldest records of a log, and returns that log and their number."""
        log = self.draw.choice(sorted(self.logs))
        count = min(len(self.logs[log]), self.draw.choice((1, 40, 256, 300)))
        cutoff = max(record["at"] for record in self.logs[log][:count]) + 1
        self.logs[A].append(pruning(END, log, 0, count, cutoff))
        return log, count


def export(draw, history):
    """Returns a bundle or an archive. Each choice of the exporter is honest more often than not."""

    def cheats(rate=0.12):
        return draw.random() < rate

    deleted = dict([history.prune()] if cheats(0.35) else [])
    is_archive = cheats(0.5)
    scene = Scene()
    for log, records in sorted(history.logs.items()):
        if cheats(0.06):
            if cheats(0.5):
                scene.listing(log, anchored=len(records), began_after=history.stop if log == C else None)
            continue
        size = draw.randint(1, len(records)) if cheats() else len(records)
        left_out = set(range(deleted.get(log, 0)))
        if cheats(0.25):
            start = draw.choice((0, draw.randrange(size)))
            left_out |= set(range(start, start + draw.choice((1, 30, 256))))
        if is_archive:
            sizes = sorted({size, *(draw.randint(1, size) for _ in range(2))})
            heads = {size: draw.choice((None, 100_000 * number, 200_000 * number)) for number, size in enumerate(sizes)}
            scene.archive(records, heads, log, left_out=left_out)
            if cheats():
                scene.put({f"heads/{size}": checkpoint(records[:size], log=log, cosigners=())}, log)
        else:
            scene.log(records[:size], log, left_out=left_out, cosigners=() if cheats(0.03) else ("ap",))
    if is_archive and cheats(0.25):
        scene.files["eu/begun"] = b""
    elif is_archive and cheats(0.6):
        scene.files = {name: data for name, data in scene.files.items() if "/000" not in name[20:] or not cheats(0.4)}
    for _ in range(draw.choice((0, 0, 0, 1, 3))):
        name = draw.choice(sorted(scene.files))
        data = scene.files.pop(name)
        if data and cheats(0.4):
            scene.files[name] = draw.choice((data[:-1], data + b"\n", data[:-1] + bytes([data[-1] ^ 1])))
    return scene


class Exporter(Case):
    def test_no_choice_hides_a_token_of_a_proven_period(self):
        outcomes = collections.Counter()
        for seed in range(CASES):
            draw = random.Random(seed)
            history = History(draw)
            scene = export(draw, history)
            start = draw.randrange(0, 5000)
            end = start + draw.choice((1, 100, 1500))
            options = draw.choice((period_options(start, end), []))
            if draw.random() < 0.6:
                scene.claiming(start, end)
            code, report, _ = self.verify(scene, *options)
            outcomes[code] += 1
            if not report or not report["completeness"]:
                continue
            region = report["completeness"]["regions"][0]
            outcomes.update([region["verdict"], *(obstacle["reason"] for obstacle in region["obstacles"])])
            if region["verdict"] != "not_proven":
                proven = {log["log"]: log["proven"] for log in report["logs"]}
                lacking = list(history.lost)
                for log, records in history.logs.items():
                    numbers = {number for span in proven.get(log, ()) for number in range(span["start"], span["end"])}
                    lacking += [record for number, record in enumerate(records) if number not in numbers]
                self.assertLessEqual(sum(start <= record["at"] < end for record in lacking), region["deleted"], seed)
        reasons = ("refused", "no_roster", "lost", "missing_log", "expired_log", "unfinished", "expired", "gap")
        for outcome in (0, 3, 4, "complete", "partly_deleted", *reasons):
            self.assertGreater(outcomes[outcome], 1, (outcome, outcomes))
