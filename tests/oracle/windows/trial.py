"""Runs a pipeline under a random schedule of kills, drains and rescales, and compares what it commits."""

from collections import Counter
from dataclasses import dataclass, field
from decimal import Decimal

from events import COLUMNS, SOURCES, Row, row_id
from pipeline import Pipeline, Relation, query
from scripts import Engine, given, require

SMALL_BUDGET = 64 << 10


def same(what: str, actual: list[tuple], expected: list[tuple]) -> None:
    """Compares multisets."""
    have, want = (Counter(tuple(float(v) if isinstance(v, Decimal) else v for v in row) for row in rows) for rows in (actual, expected))
    lines = []
    for word, rows in (("missing", want - have), ("surplus", have - want)):
        lines += [f"  {rows.total()} {word}"] + sorted(f"    {row}".replace("." * 4000, "…") for row in rows.elements())[:6]
    require(have == want, "\n".join([f"{what}, {len(expected)} rows expected:", *lines]))


def draw_reads(p: Pipeline) -> list[tuple[str, int, int]]:
    """Source, split and end position of reads that cover the input. Some splits are read much faster than others."""
    reads = []
    for source, splits in p.rows.items():
        for split, rows in enumerate(splits):
            slowness = p.random.choice([1, 1, 1, 5])
            ends = {len(rows), *p.some(list(range(len(rows))), 0, 8)}
            reads += [(slowness * end / (len(rows) + 1), (source, split, end)) for end in ends]
    return [read for _, read in sorted(reads)]


def committed(outcome: Row, output: Relation) -> list[tuple[int, tuple]]:
    """Each row with its epoch."""
    batches = [batch for batch in outcome["batches"] if batch["sink"] == f"out-{output.name}"]
    for batch in batches:
        require(batch["names"] == output.columns, f"{output.name} has the columns {batch['names']}, not {output.columns}")
    return [(batch["epoch"], row) for batch in batches for row in zip(*batch["columns"])]


def results(outcome: Row, output: Relation) -> list[tuple]:
    """The committed rows; of updates, the last of each key."""
    rows = committed(outcome, output)
    if output.update_key is None:
        return [row for _, row in rows]
    indexes = [output.columns.index(column) for column in output.update_key]
    updates = {(epoch, tuple(row[index] for index in indexes)): row for epoch, row in rows}
    require(len(updates) == len(rows), f"{output.name} updated a key twice in one epoch")
    return list({key: row for (_, key), row in updates.items()}.values())


def expected(output: Relation, condition: str = "true") -> list[tuple]:
    return query(f"SELECT {', '.join(output.columns)} FROM {output.name} WHERE {condition}")


@dataclass
class Trial:
    engine: Engine
    # What the runs have exercised.
    features: set[str] = field(default_factory=set)
    # The last script, for a failure's message.
    description: str = ""

    def check(self, p: Pipeline, interruptions: list[str] | None = None) -> Row:
        """Runs the pipeline to its end, and checks laws 1 and 5."""
        outcome = self.run(p, interruptions)
        letters = [(step, code, row_id(source, int(split), position) if source in SOURCES else None)
                   for step, code, source, split, position in outcome["letters"]]
        same("dead letters (step, code, id)", letters, p.letters)
        for output in p.outputs:
            same(f"{output.name} {output.columns}", results(outcome, output), expected(output))
            if p.by_watermark and output.time and output.name not in SOURCES:
                self.check_watermarks(outcome, output)
        kinds = {step["name"]: list(step)[-1] for step in p.steps}
        self.features |= {f"{code} in {kinds[step]}" for step, code, _ in letters if step in kinds}
        if outcome["batches"]:
            self.features |= p.features
        if outcome["spilled"] and len(stateful := set(kinds.values()) - {"filter"}) == 1:
            self.features.add(f"spill in {stateful.pop()}")
        if outcome["combined"]:
            self.features.add("combining")
        return outcome

    def check_watermarks(self, outcome: Row, output: Relation) -> None:
        """Compares rows with the watermarks of earlier epochs. Within an epoch, a following step would report such a row as late."""
        assert output.time
        for epoch, row in committed(outcome, output):
            marks = [earlier["watermarks"][f"out-{output.name}"] for earlier in outcome["epochs"] if earlier["epoch"] < epoch]
            if marks := [mark for mark in marks if mark is not None]:
                # An outer join passes on rows without a time.
                if row[output.columns.index(output.time)] is None:
                    continue
                time = row[output.columns.index(output.time)] - (output.time == "window_end")
                require(time >= max(marks), f"in epoch {epoch}, {output.name} emitted the time {time} behind its watermark {max(marks)}")
                self.features.add("rows after a watermark")

    def run(self, p: Pipeline, interruptions: list[str] | None = None, close: bool = True) -> Row:
        """Each interruption, `kill` or `drain`, ends a run part of the way through the input."""
        choice = p.random.choice
        if interruptions is None:
            interruptions = [choice(["kill", "kill", "drain"]) for _ in range(choice([0, 1, 1, 2, 3]))]
        reads = draw_reads(p)
        stops = sorted(p.random.randint(0, len(reads)) for _ in interruptions)
        last = ["input"] if not p.streaming else ["drain"] if not close else ["final"] * choice([1, 1, 1, 1, 2])
        runs, done = [], 0
        for end, stop in zip(interruptions + last, stops + [len(reads)] * len(last)):
            actions: list[tuple | None] = []
            checkpoints = choice([0, 0.2, 0.2, 0.5])
            for number in range(done, stop):
                actions.append(reads[number])
                if p.chance(checkpoints):
                    actions.append(None)
                    done = number + 1
            done = done if end == "kill" else stop
            sizes = [500, 8192] if p.many else [1, 3, 7, 1000, 1000]
            runs.append({"parallelism": choice([1, 1, 2, 3]), "batchRows": choice(sizes), "combine": p.chance(0.7),
                         "budget": SMALL_BUDGET if p.wide and not p.many or p.chance(0.3) else 1 << 30, "end": end, "actions": actions})
        self.description = p.manifest() + "\n".join(f"# run {number}: {run}" for number, run in enumerate(runs))
        # The two sides of a join differ in the type of a key.
        sources = {name: given(COLUMNS | ({"g": "Int64"} if name == "b" else {}), splits) for name, splits in p.rows.items()}
        outcome = self.engine.ask("script", manifest=p.manifest(), sources=sources, runs=runs)
        if len({epoch["tasks"] for epoch in outcome["epochs"] if epoch["held"]}) > 1:
            self.features.add("rescale with state")
        if outcome["read"] > sum(len(split) for splits in p.rows.values() for split in splits):
            self.features.add("rows read again")
        return outcome
