"""What clients do with a running cluster, or with one process, by Arrow Flight alone, with pyarrow's client.

Arguments: what to do, the folder of certificates and tokens, the processes' addresses joined by commas. Facts go to standard
output, one JSON object a line; what is not as it has to be ends the program.
"""

import json
import pathlib
import sys

import pyarrow
import pyarrow.compute
from pyarrow import flight

WHAT, CERTS, SIDECARS = sys.argv[1], pathlib.Path(sys.argv[2]), sys.argv[3].split(",")
AUTHORITY = (CERTS / "ca.crt").read_bytes()
# Longest wait for anything that a cluster is to do, in seconds.
PATIENCE = 60


def connect(address):
    return flight.connect(f"grpc+tls://{address}", tls_root_certs=AUTHORITY)


def as_role(role, timeout=PATIENCE):
    token = (CERTS / f"{role}.token").read_text().strip()
    return flight.FlightCallOptions(timeout=timeout, headers=[(b"authorization", f"Bearer {token}".encode())])


def say(**facts):
    print(json.dumps(facts), flush=True)


def expect(holds, what):
    if not holds:
        sys.exit(f"not as it has to be: {what}")


def refused(kind, words, do):
    """The call fails with an error of this kind that has these words."""
    try:
        do()
    except kind as error:
        for word in words:
            expect(word in str(error), f"{word!r} in the error {error}")
        return
    sys.exit(f"it was not refused: {words}")


def ticket(**asked):
    return flight.Ticket(json.dumps(asked))


def path(*parts):
    return flight.FlightDescriptor.for_path(*parts)


def there(info):
    """A client of the first process where the flight is."""
    return flight.connect(info.endpoints[0].locations[0], tls_root_certs=AUTHORITY)


def watch():
    viewer, seen = as_role("viewer"), []
    for address in SIDECARS:
        flights = {tuple(p.decode() for p in i.descriptor.path): i for i in connect(address).list_flights(options=viewer)}
        seen.append({name: info.schema.names for name, info in flights.items()})
    expect(all(one == seen[0] for one in seen), f"every process names all of them: {seen}")
    say(flights=[[*name, columns] for name, columns in sorted(seen[0].items())])
    info = connect(SIDECARS[-1]).get_flight_info(path("tapped", "events->once"), viewer)
    expect(len(info.endpoints) == 1 and len(info.endpoints[0].locations) == 1, info.endpoints)
    client = there(info)
    everything = client.do_get(info.endpoints[0].ticket, viewer).read_chunk().data
    expect(everything.schema.equals(info.schema), f"{everything.schema} is {info.schema}")
    table = pyarrow.table(everything).sort_by("country")
    one = table.filter(pyarrow.compute.equal(table["country"], table["country"][0]))
    expect(table.join(one.select(["country"]).slice(0, 1), "country", join_type="inner").num_rows == one.num_rows > 0, one)
    asked = {"pipeline": "tapped", "edge": "events->once"}
    picked = client.do_get(ticket(**asked, columns=["cents", "id"], where="id % 10 = 3 AND cents > 0", limit=50), viewer).read_all()
    expect(picked.schema.names == ["cents", "id"] and picked.num_rows == 50, picked)
    expect(all(i % 10 == 3 for i in picked["id"].to_pylist()) and min(picked["cents"].to_pylist()) > 0, picked)
    for more, words in [
        ({"columns": ["idd"]}, ["unknown-column", "`idd`", "country"]),
        ({"where": "id > 1 AND idd = 2"}, ["unknown-column", "position 12", "did you mean `id`"]),
        ({"where": "id +"}, ["syntax"]),
        ({"where": "id + 1"}, ["not-boolean"]),
        ({"sort": "id"}, ["ticket-unreadable", "sort"]),
    ]:
        refused(pyarrow.ArrowInvalid, words, lambda: client.do_get(ticket(**asked, **more), viewer).read_all())
    refused(pyarrow.ArrowInvalid, ["flight-unknown"], lambda: client.get_flight_info(path("tapped", "nothing"), viewer))
    nobody = flight.FlightCallOptions(timeout=PATIENCE)
    forged = flight.FlightCallOptions(timeout=PATIENCE, headers=[(b"authorization", b"Bearer of-nothing")])
    for options in [nobody, forged]:
        for call in [
            lambda: list(client.list_flights(options=options)),
            lambda: client.get_flight_info(path("tapped", "events->once"), options),
            lambda: client.do_get(ticket(**asked), options).read_chunk(),
        ]:
            refused(flight.FlightUnauthenticatedError, ["token"], call)
    say(done=True)


def stall():
    """A viewer that does not read until a line comes in, and then reads what it was sent and learns what it missed."""
    info = connect(SIDECARS[0]).get_flight_info(path("tapped", "events->once"), as_role("viewer"))
    reader = there(info).do_get(info.endpoints[0].ticket, as_role("viewer", timeout=10 * PATIENCE))
    reader.read_chunk()
    say(watching=True)
    sys.stdin.readline()
    missed, rows = 0, 0
    while missed == 0:
        chunk = reader.read_chunk()
        rows += chunk.data.num_rows
        missed = json.loads(chunk.app_metadata.to_pybytes())["missed"]
    reader.cancel()
    say(rows=rows, missed=missed)


SCHEMA = pyarrow.schema([("id", pyarrow.int64()), ("name", pyarrow.string())])
# What every batch of the feeder has.
ROWS = 100


def batch(number, schema=SCHEMA):
    ids = range((number - 1) * ROWS, number * ROWS)
    columns = {"id": list(ids), "name": [f"name {i}" for i in ids]}
    return pyarrow.record_batch([pyarrow.array(columns[f.name], f.type) for f in schema], schema=schema)


def where_to_feed(role="operator"):
    for address in SIDECARS:
        try:
            return there(connect(address).get_flight_info(path("fed", "in"), as_role(role)))
        except (flight.FlightError, pyarrow.ArrowException) as error:
            try_again(error)
    return None


def try_again(error):
    """While a pipeline is between two starts nobody is told that there is no such source."""
    expect(not isinstance(error, pyarrow.ArrowInvalid), f"an error that says to try again: {error}")


def put(client, batches, options, *producer, schema=SCHEMA, ipc=None, pipeline="fed"):
    """Puts batches, (number, rows) each, one after the other, and gives the acknowledgements."""
    options = flight.FlightCallOptions(timeout=options[1], headers=options[0], write_options=ipc)
    writer, reader = client.do_put(path(pipeline, "in", *producer), schema, options)
    answers = []
    with writer:
        for number, rows in batches:
            if producer:
                writer.write_with_metadata(rows, json.dumps({"sequence": number}).encode())
            else:
                writer.write_batch(rows)
        writer.done_writing()
        while (answer := reader.read()) is not None:
            answers.append(json.loads(answer.to_pybytes()))
    return answers


def role(name):
    token = (CERTS / f"{name}.token").read_text().strip()
    return [(b"authorization", f"Bearer {token}".encode())], PATIENCE


def feed():
    client = where_to_feed()
    first = put(client, [(n, batch(n)) for n in (1, 2, 3)], role("operator"), "till")
    expect([a["sequence"] for a in first] == [1, 2, 3] and all(a["epoch"] > 0 for a in first), first)
    # The same again, and one more.
    second = put(client, [(n, batch(n)) for n in (1, 2, 3, 4)], role("operator"), "till")
    expect(second[:3] == [{"sequence": n} for n in (1, 2, 3)] and second[3]["epoch"] > first[2]["epoch"], second)
    # Another order of columns, another form of text, compressed, and without a producer.
    other = pyarrow.schema([("name", pyarrow.large_string()), ("id", pyarrow.int32())])
    for n, codec in [(5, "lz4"), (6, "zstd"), (7, None)]:
        ipc = pyarrow.ipc.IpcWriteOptions(compression=codec)
        third = put(client, [(n, batch(n, other))], role("operator"), schema=other, ipc=ipc)
        expect(len(third) == 1 and third[0].keys() == {"epoch"}, third)
    say(acknowledged=7 * ROWS)


def refuse():
    client = where_to_feed()
    rows = batch(900)
    refused(flight.FlightUnauthorizedError, ["viewer", "operator"], lambda: put(client, [(1, rows)], role("viewer")))
    refused(flight.FlightUnauthenticatedError, ["token"], lambda: put(client, [(1, rows)], ([], PATIENCE)))
    operator = role("operator")
    narrow = pyarrow.schema([("id", pyarrow.int64())])
    words = pyarrow.schema([("id", pyarrow.string()), ("name", pyarrow.string())])
    texts = pyarrow.record_batch([pyarrow.array(["x"]), pyarrow.array(["y"])], schema=words)
    for do, said in [
        (lambda: put(client, [(1, batch(900, narrow))], operator, schema=narrow), ["missing-column", "`name`"]),
        (lambda: put(client, [(1, texts)], operator, schema=words), ["column-type", "`id`"]),
        (lambda: put(client, [(7, rows)], operator, "late"), ["sequence-gap", "expected batch 1"]),
        (lambda: put(client, [(0, rows)], operator, "late"), ["sequence-wrong"]),
        (lambda: put(client, [(1, rows)], operator, "a name"), ["producer-name"]),
        (lambda: put(client, [(1, rows)], operator, "late", "later"), ["descriptor-unreadable"]),
    ]:
        refused(pyarrow.ArrowInvalid, said, do)
    hostile(client, operator)
    # The source is none the worse.
    expect(len(put(client, [(1, batch(8))], operator, "after")) == 1, "it still takes rows")
    say(done=True)


def answered():
    """What was taken before a bad batch is acknowledged, though nobody numbers it."""
    headers, timeout = role("operator")
    options = flight.FlightCallOptions(timeout=timeout, headers=headers)
    writer, reader = where_to_feed().do_put(path("fed", "in"), SCHEMA, options)
    for number in range(9, 14):
        writer.write_batch(batch(number))
    writer.write_batch(pyarrow.record_batch([pyarrow.array([1]), no_text()], names=["id", "name"]))
    answers = []

    def read():
        while (answer := reader.read()) is not None:
            answers.append(json.loads(answer.to_pybytes()))
        # Says how the stream ended.
        writer.close()

    refused(pyarrow.ArrowInvalid, ["rows-unreadable"], read)
    expect(len(answers) == 5 and all(a["epoch"] > 0 for a in answers), answers)
    say(done=True)


def listed():
    """Texts inside lists, far more than an edge takes at a time at its beginning."""
    client = there(connect(SIDECARS[0]).get_flight_info(path("listed", "in"), as_role("operator")))
    texts = [[f"a text that is longer than a view {row} {n}" for n in range(row % 20)] for row in range(2000)]
    rows = pyarrow.record_batch([pyarrow.array(range(2000)), pyarrow.array(texts)], names=["id", "texts"])
    answers = put(client, [(1, rows)], role("operator"), schema=rows.schema, pipeline="listed")
    expect(len(answers) == 1 and answers[0]["epoch"] > 0, answers)
    say(done=True)


def no_text():
    offsets = pyarrow.py_buffer((0).to_bytes(4, "little") + (3).to_bytes(4, "little"))
    return pyarrow.Array.from_buffers(pyarrow.string(), 1, [None, offsets, pyarrow.py_buffer(b"a\xff\xfe")])


def hostile(client, operator):
    """Small messages that would become large ones, and rows that lie about themselves."""
    one = pyarrow.schema([("id", pyarrow.int64()), ("name", pyarrow.string())])
    letters = pyarrow.record_batch([pyarrow.array([1]), pyarrow.array(["a" * (100 << 20)])], schema=one)
    for codec in ["lz4", "zstd"]:
        ipc = pyarrow.ipc.IpcWriteOptions(compression=codec)
        refused(pyarrow.ArrowInvalid, ["rows-unreadable"], lambda: put(client, [(1, letters)], operator, schema=one, ipc=ipc))
    no_word = pyarrow.DictionaryArray.from_arrays(pyarrow.array([7], pyarrow.int32()), pyarrow.array(["a"]), safe=False)
    for lie in [no_text(), no_word]:
        rows = pyarrow.record_batch([pyarrow.array([1]), lie], names=["id", "name"])
        refused(pyarrow.ArrowInvalid, ["rows-unreadable"], lambda: put(client, [(1, rows)], operator, schema=rows.schema))


def persist():
    """Feeds all batches of a producer, whatever becomes of the sidecars, until each is acknowledged."""
    left = list(range(101, 161))
    while left:
        client = where_to_feed()
        if client is None:
            continue
        try:
            headers, timeout = role("operator")
            options = flight.FlightCallOptions(timeout=timeout, headers=headers)
            writer, reader = client.do_put(path("fed", "in", "stubborn"), SCHEMA, options)
            sent = 0
            while left:
                # Some are on their way while the first of them is waited for.
                while sent < min(4, len(left)):
                    label = json.dumps({"sequence": left[sent] - 100}).encode()
                    writer.write_with_metadata(batch(left[sent]), label)
                    sent += 1
                answer = reader.read()
                if answer is None:
                    break
                expect(json.loads(answer.to_pybytes())["sequence"] == left[0] - 100, "answers come in order")
                left.pop(0)
                sent -= 1
                say(left=len(left))
        except (flight.FlightError, pyarrow.ArrowException) as error:
            try_again(error)
            print(f"again: {error}", file=sys.stderr)
    say(done=True)


def spread():
    """Producers of a source with subtasks in several processes: each has its place, and is sent there from elsewhere."""

    def places(*producer):
        info = connect(SIDECARS[0]).get_flight_info(path("wide", "in", *producer), as_role("operator"))
        return sorted(location.uri.decode() for endpoint in info.endpoints for location in endpoint.locations)

    def feed_at(place, number, *producer):
        client = flight.connect(place, tls_root_certs=AUTHORITY)
        return put(client, [(1, batch(number))], role("operator"), *producer, pipeline="wide")

    everywhere, used = places(), set()
    expect(len(everywhere) == len(SIDECARS), f"a place for each process: {everywhere}")
    for number in range(1, 9):
        name = f"till-{number}"
        (place,) = places(name)
        for other in set(everywhere) - {place}:
            refused(flight.FlightUnavailableError, ["source-elsewhere", place], lambda: feed_at(other, number, name))
        answers = feed_at(place, number, name)
        expect([a["sequence"] for a in answers] == [1], answers)
        used.add(place)
    expect(used == set(everywhere), f"all places have producers: {used}")
    # Without a name any place will do.
    for number, place in enumerate(everywhere, 9):
        expect(len(feed_at(place, number)) == 1, "it is taken")
    say(batches=8 + len(everywhere))


CLIENTS = [watch, stall, feed, refuse, answered, listed, persist, spread]
{client.__name__: client for client in CLIENTS}[WHAT]()
