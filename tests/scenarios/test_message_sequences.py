"""JSON of changing shapes passes through random steps, kills and a replay. The output equals that of a plain program, byte for byte.

That program holds an object as a list of its keys and values as they are written, so that it keeps repeated keys, escapes and digits.
`MESSAGE_SEEDS` sets the number of seeds.
"""

import collections
import hashlib
import json
import os
import random
import time

import pytest
from rigs import SEED, until

ROWS = 300
LEAVES = ["1e400", "-0.0", "1.50", "123456789012345678901234567890", "null", "true", '"404"', "404", r'"\u00e9\"\\\/\n"', '"é\U0001f600"', r'"\ud800"']
MALFORMED = ['{"n":%d,"x":[1,}', '{"n":%d,"x":01}', r'{"n":%d,"x":"\q"}', '{"n":%d,"x":nul}', '{"n":%d,"x":{"a" 1}}', '{"n":%d', '{"n":%d,"x":[1}]}']


class Object(list):
    """Pairs of a key and a value. A value is an Object, a list or the text of a scalar."""

    def having(self, name):
        return [pair for pair in self if json.loads(pair[0]) == name]

    def without(self, name):
        self[:] = [pair for pair in self if json.loads(pair[0]) != name]

    def put(self, name, value):
        if not self.having(name):
            self.append([json.dumps(name), None])
        for pair in self.having(name):
            pair[1] = value

    def users(self):
        """The objects under `user`, in any lists."""

        def inside(value):
            if isinstance(value, Object):
                return [value]
            if isinstance(value, list):
                return [one for item in value for one in inside(item)]
            if value != "null":
                raise UnexpectedShape
            return []

        return inside([value for _, value in self.having("user")])


class UnexpectedShape(Exception):
    pass


def text(value):
    if isinstance(value, Object):
        return "{" + ",".join(f"{key}:{text(inner)}" for key, inner in value) + "}"
    return "[" + ",".join(map(text, value)) + "]" if isinstance(value, list) else value


def anything(dice, depth=0):
    if dice.random() < 0.03:
        return "[" * 50 + "1" + "]" * 50
    if depth < 4 and dice.random() < 0.3:
        items = [anything(dice, depth + 1) for _ in range(dice.randint(0, 3))]
        return dice.choice([items, Object([f'"{dice.choice(["x", "y", "n", "email"])}"', item] for item in items)])
    return dice.choice(LEAVES)


def message(dice, n):
    def user():
        emails = [[dice.choice(['"email"', r'"\u0065mail"']), f'"secret{n}@example.com"'] for _ in range(dice.choice([0, 1, 1, 1, 2]))]
        return Object([*emails, ['"more"', anything(dice)]])

    fields = [['"n"', str(n)], ['"level"', dice.choice(['"info"', '"info"', '"debug"'])], ['"amount"', str(dice.randint(-1, 30))]]
    fields += [['"user"', dice.choice([user(), user(), user(), [user(), "null"], "null", '"nobody"'])] for _ in range(dice.choice([0, 1, 1, 1, 2]))]
    fields += [[dice.choice(['"x"', '"y"', r'"\u0078"', '"env"', f'"new{n // 50}"']), anything(dice)] for _ in range(dice.randint(0, 4))]
    dice.shuffle(fields)
    return Object(fields)


def number(one, name):
    return int(one.having(name)[0][1])


def hash_emails(one):
    for pair in (pair for user in one.users() for pair in user.having("email")):
        pair[1] = json.dumps(hashlib.sha256(json.loads(pair[1]).encode()).hexdigest())


def rename(one):
    if one.having("x"):
        one.without("y")
    for pair in one.having("x"):
        pair[0] = '"y"'


def is_debug(one):
    return one.having("level")[0][1] == '"debug"'


# Each step with what it does to a message. True means that it drops the row.
STEPS = [
    ({"filter": "level <> 'debug'"}, is_debug),
    ({"sql": "SELECT * FROM input WHERE n % 7 <> 0"}, lambda one: number(one, "n") % 7 == 0),
    ({"compute": {"env": "'prod'"}}, lambda one: one.put("env", '"prod"')),
    ({"drop": ["new1", "user.more"]}, lambda one: one.without("new1") or any(user.without("more") for user in one.users())),
    ({"rename": {"x": "y"}}, rename),
    ({"dedupe": {"key": ["n"]}}, lambda _: None),
]
MASK = {"mask": {"user.email": "hash"}}, hash_emails


def expected_of(messages, steps):
    """The lines of the output, and the numbers of the messages whose shape fails a step."""
    lines, failed = [], set()
    for one in messages:
        try:
            if not any(apply(one) for _, apply in steps):
                lines.append(text(one))
        except UnexpectedShape:
            failed.add(number(one, "n"))
    return lines, failed


def cases():
    count = int(os.environ.get("MESSAGE_SEEDS", 0))
    return [(where, SEED + seed) for where, usual in (("run", 3), ("cluster", 1)) for seed in range(count or usual)]


@pytest.mark.parametrize(("where", "seed"), cases())
def test_the_output_equals_that_of_a_plain_program(where, seed, job, start_cluster):
    dice = random.Random(f"{where} {seed}")
    steps = [*dice.sample(STEPS, dice.randint(2, len(STEPS))), MASK]
    dice.shuffle(steps)
    messages = [message(dice, n) for n in range(ROWS)]
    # The filters would pass them.
    malformed = [form.replace("%d", '1,"level":"info"') for form in MALFORMED]
    for part in range(3):
        lines = [text(one) for one in messages[part::3]] + malformed[part::3]
        dice.shuffle(lines)
        (job.folder / f"in/{part}.ndjson").write_text("\n".join(lines) + "\n")

    # The replay corrects the amount to 0.
    repair = {"validate": {"rules": [{"name": "positive", "rule": "amount >= 0"}]}}, lambda one: one.put("amount", str(max(0, number(one, "amount"))))
    lines, failed = expected_of(messages, [*steps, repair])
    limit = {"rate_limit": {"rowsPerSecond": 150, "burst": 10}, "parallelism": 1}
    source = {"file": {"path": "in/*.ndjson"}, "otherFields": "keep", "schema": {"n": "int64", "amount": "int64"}}
    all_steps = [limit, *(step for step, _ in steps), repair[0]]
    job.define(source, steps=all_steps, laterRuns="incremental", parallelism=2, checkpoint={"interval": "100ms"})
    replay = "--where", "code = 'validate-failed'", "--correct", "amount = 0"

    if where == "run":
        for _ in range(2):
            job.start()
            time.sleep(dice.uniform(0.5, 1.5))
            job.kill()
        job.run()
        letters = job.dead_letters()
        job.run("dlq", "replay", *replay)
    else:
        cluster = start_cluster(sidecars=2)
        cluster.apply(job.spec)
        time.sleep(dice.uniform(0.3, 1.2))
        cluster.restart("sidecar-1")
        until(lambda: cluster.pipeline()["phase"] == "finished")
        letters = job.dead_letters()
        cluster.ctl("dlq", "replay", "-f", "case.yaml", *replay)

    written = [line for file in job.folder.glob("out/*.ndjson") for line in file.read_text().split("\n")[:-1]]
    assert collections.Counter(written) == collections.Counter(lines)
    assert sorted(letter["raw"].decode() for letter in letters if letter["raw"]) == sorted(malformed)
    rows = {code: [letter["row_json"] for letter in letters if letter["code"] == code] for code in ("json-type", "validate-failed")}
    assert len(rows["json-type"]) == len(failed)
    assert "secret" not in "".join(written + rows["validate-failed"])
