"""A reset replaces output only if the sources still have its rows. RESET_SEEDS sets the number of sequences."""

import os
import random
import subprocess

import pytest
from brokers import Nats
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from rigs import PASSWORD, SEED, numbered

REPLACE = {"file": {"path": "out/", "format": "ndjson", "existing": "replace"}}
RESET = "run", "--reset"


def archive(job, source=None, sink=REPLACE, **spec):
    """A job that adds to its output, and replaces it only at a reset."""
    return job.define(source, sink, laterRuns="incremental", **spec)


def protects(job, lose, left):
    """The job reads the rows 0 to 3. After `lose`, its source has only those in `left`."""
    for words in (), RESET, ():
        job.run(*words)
    lose()
    job.fails("reset-loses-rows", *RESET)
    assert job.numbers() == [0, 1, 2, 3]
    job.run(*RESET, "--accept-state-loss")
    assert job.numbers() == left


@pytest.mark.parametrize("seed", range(SEED, SEED + int(os.environ.get("RESET_SEEDS", 2))))
def test_files_are_added_renamed_compressed_and_removed(seed, job):
    dice, files, archived = random.Random(seed), {}, set()
    archive(job, {"file": {"path": "in/*"}}, parallelism=1 + seed % 2)
    for n in range(8):
        files[n] = job.folder / f"in/{n}.ndjson"
        files[n].write_text(f'{{"n":{n}}}\n')
        archived.add(n)
        job.run()
        old, act = dice.choice(list(files)), dice.choice(["rename", "gzip", "touch", "remove"])
        if act == "rename":
            files[old] = files[old].rename(files[old].with_stem("x" + files[old].stem))
        elif act == "gzip" and files[old].suffix != ".gz":
            subprocess.check_call(["gzip", files[old]])
            files[old] = files[old].with_suffix(".ndjson.gz")
        elif act == "remove" and len(files) > 1:
            files.pop(old).unlink()
        else:
            files[old].touch()
        if archived == set(files):
            job.run(*RESET)
        else:
            job.fails("reset-loses-rows", *RESET)
            if dice.random() < 0.5:
                job.run(*RESET, "--accept-state-loss")
                archived = set(files)
        assert job.numbers() == sorted(archived)


def two_files(job):
    job.add(numbered(0, 2))
    job.add(numbered(2, 4))
    return min(job.folder.glob("in/*"))


def test_a_file_that_was_forgotten_still_counts(job):
    first = two_files(job)
    archive(job, {"file": {"path": "in/*.ndjson", "forgetAfter": "1ms"}})
    protects(job, lambda: [first.unlink(), job.run(), job.run(), job.run()], [2, 3])


def test_new_content_is_a_correction_unless_names_are_reused(job, other):
    first = two_files(job)
    archive(job).run()
    first.write_text('{"n":9}\n')
    job.run(*RESET)
    assert job.numbers() == [2, 3, 9]
    first = two_files(other)
    protects(archive(other, {"file": {"path": "in/*.ndjson", "onReplace": "read"}}), lambda: first.write_text('{"n":9}\n'), [2, 3, 9])


def test_replace_is_added_after_the_reset(job):
    first = two_files(job)
    job.define(onReset="keep").run()
    first.unlink()
    job.run(*RESET)
    archive(job).fails("reset-loses-rows")
    assert job.numbers() == [0, 1, 2, 2, 3, 3]
    job.run(*RESET, "--accept-state-loss")
    job.run(*RESET)
    assert job.numbers() == [2, 3]


def test_an_emptied_file_counts_after_the_sink_returns_to_its_folder(job):
    first = two_files(job)
    archive(job).run()
    first.write_text("")
    job.fails("give the sink a new path", *RESET)
    for _ in range(2):
        archive(job, sink={"file": REPLACE["file"] | {"path": "new/"}}).run(*RESET)
    archive(job).fails("reset-loses-rows", *RESET)
    assert job.numbers() == [0, 1, 2, 3]


def test_a_log_may_grow_but_not_be_rotated_away(job):
    log = job.folder / "in/app.ndjson"
    job.define({"file": {"path": "in/app.ndjson", "follow": True}}, REPLACE, mode="streaming", checkpoint={"interval": "200ms"})
    for n in range(2):
        with log.open("a") as end:
            end.write(f'{{"n":{n}}}\n')
        job.run(*RESET, "--drain-when-idle", "2s")
    log.rename(job.folder / "app.1")
    log.write_text('{"n":2}\n')
    job.fails("reset-loses-rows", *RESET)
    assert job.numbers() == [0, 1]


@pytest.mark.parametrize("how", ["retention", "start"])
def test_kafka(how, server, job):
    client, topic = {"bootstrap.servers": f"127.0.0.1:{server('kafka').port}"}, f"archived-{how}"
    admin, producer = AdminClient(client), Producer(client)
    admin.create_topics([NewTopic(topic, 1)])[topic].result()
    for n in range(-1, 4):
        producer.produce(topic, f'{{"n":{n}}}')
    producer.flush()

    def expire(offset):
        return [done.result() for done in admin.delete_records([TopicPartition(topic, 0, offset)]).values()]

    expire(1)
    source = {"brokers": list(client.values()), "topics": [topic]}
    protects(archive(job, {"kafka": source}), lambda: expire(3) if how == "retention" else source.update(start={"0": 3}), [2, 3])


def test_nats(server, job):
    queue = Nats(server("nats"))
    queue.publish(numbered(0, 4))
    protects(archive(job, queue.source()), lambda: queue.api("STREAM.PURGE", {"seq": 3}), [2, 3])


@pytest.mark.parametrize("mode", ["query", "changes"])
def test_postgres(mode, pg, job):
    pg.execute("CREATE TABLE t (n int PRIMARY KEY); INSERT INTO t VALUES (0), (1), (2), (3)")
    query = {"postgres": {"url": pg.url, "password": PASSWORD, "query": "SELECT n FROM t", "incremental": "n"}}
    job.define(query if mode == "query" else pg.changes("t"), REPLACE)
    protects(job, lambda: pg.execute("UPDATE t SET n = 9 WHERE n = 0"), [1, 2, 3, 9])


def test_clickhouse(ch, job):
    ch("CREATE TABLE t ENGINE = MergeTree ORDER BY n AS SELECT number AS n FROM numbers(4)")
    protects(job.define(ch.at(incremental="n", lag="1ms"), REPLACE), lambda: [ch("DELETE FROM t WHERE n = 0"), ch("INSERT INTO t VALUES (9)")], [1, 2, 3, 9])
