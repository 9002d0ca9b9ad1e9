"""Makes the inputs of analytics.py: `job_inputs.py FOLDER SCALE ORDER`. ORDER is `generated` or `shuffled`."""

import json
import pathlib
import random
import subprocess
import sys

import duckdb

folder, scale, order = pathlib.Path(sys.argv[1]), float(sys.argv[2]), sys.argv[3]
draw = random.Random(1)
NOTES = ['leave at the "back" door', "ring twice\nthen wait", "C:\\orders\\new", "für Jürgen", "no note", "call before the delivery"]


def cart(number: int) -> dict[str, object]:
    """Has structs, a list of structs, optional keys and escapes."""
    user = draw.randrange(100_000)
    address = {"city": f"City {user % 900}", "country": ["DE", "FR", "US", "GB", "JP"][user % 5]}
    items = [{"sku": f"SKU-{draw.randrange(50_000)}", "quantity": draw.randint(1, 9), "price": draw.randrange(20_000) / 100}
             for _ in range(draw.randint(0, 5))]
    optional = {"coupon": f"SAVE{draw.randrange(50)}", "gift": draw.random() < 0.5, "note": draw.choice(NOTES)}
    members = [("id", number), ("customer", {"id": user, "email": f"user{user}@example.com", "address": address}), ("items", items),
               *(member for member in optional.items() if draw.random() < 0.5),
               ("tags", draw.sample(["new", "mobile", "sale", "repeat"], draw.randint(0, 3))), ("total", draw.randrange(100_000) / 100)]
    return dict(draw.sample(members, len(members)) if order == "shuffled" else members)


subprocess.run([pathlib.Path(sys.executable).with_name("tpchgen-cli"), "parquet", "-s", str(scale), "--tables", "lineitem,orders",
                "--output-dir", folder], check=True)
for table in ("lineitem", "orders") if order == "shuffled" else ():
    duckdb.execute(f"COPY (FROM '{folder}/{table}.parquet' t ORDER BY hash(t)) TO '{folder}/{table}.parquet'")
for name, options in (("plain", ""), ("quoted", "(FORCE_QUOTE *)")):
    duckdb.execute(f"COPY (FROM '{folder}/lineitem.parquet' LIMIT {int(3e6 * scale)}) TO '{folder}/{name}.csv' {options}")
duckdb.execute(f"""COPY (
    SELECT printf('10.%d.%d.%d - - [%s +0000] "%s /products/%d?page=%d HTTP/1.1" %d %d "-" "Mozilla/5.0 (X11; Linux x86_64)"',
                  hash(n) % 4, hash(n, 1) % 256, hash(n, 2) % 256, strftime(TIMESTAMP '2026-01-01' + to_seconds(n // 20), '%d/%b/%Y:%H:%M:%S'),
                  if(n % 7 = 0, 'POST', 'GET'), hash(n, 3) % 50000, n % 9, if(hash(n, 4) % 20 = 0, 404, 200), hash(n, 5) % 90000)
    FROM range({int(2e6 * scale)}) t(n)) TO '{folder}/access.log' (FORMAT csv, HEADER false, QUOTE '', DELIMITER '\t')""")
with open(folder / "carts.ndjson", "w") as carts:
    carts.writelines(json.dumps(cart(number), separators=(",", ":")) + "\n" for number in range(int(1e6 * scale)))
