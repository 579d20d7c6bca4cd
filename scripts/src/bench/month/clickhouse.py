"""Runs ClickHouse in this process, and prints its measurements as JSON.

Arguments: DIRECTORY ingest ROW-BINARY-FILE, or DIRECTORY query RUNS SQL...
"""

import json
import resource
import sys
import time

from chdb.session import Session

TABLE = """
CREATE TABLE logs (
    time DateTime64(9, 'UTC') CODEC(Delta, ZSTD(1)),
    service LowCardinality(String),
    host LowCardinality(String),
    line String CODEC(ZSTD(1)),
    INDEX words lower(line) TYPE text(tokenizer = 'splitByNonAlpha')
) ENGINE = MergeTree PARTITION BY toDate(time) ORDER BY (service, host, time)
"""
COLUMNS = "time DateTime64(9), service String, host String, line String"
# Merges have ended when none was seen for this many seconds.
QUIET_SECONDS = 3


def total(sql):
    rows = session.query(sql, "JSONEachRow").bytes().splitlines()
    return sum(int(json.loads(row)["n"]) for row in rows)


def ingest(path):
    session.query(TABLE)
    quoted = path.replace("\\", "\\\\").replace("'", "\\'")

    start = time.process_time()
    session.query(f"INSERT INTO logs SELECT * FROM file('{quoted}', RowBinary, '{COLUMNS}')")
    quiet = 0
    while quiet < QUIET_SECONDS:
        time.sleep(1)
        quiet = 0 if total("SELECT count() AS n FROM system.merges") else quiet + 1

    return {"cpu_s": time.process_time() - start, "peak_mib": resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024}


def measure(sql):
    start = time.process_time()
    lines = total(sql)
    return {"cpu_ms": (time.process_time() - start) * 1000, "total": lines}


def query(runs, *queries):
    # This cache remembers where an identical condition matched. Grapevine's result cache is off too.
    session.query("SET use_query_condition_cache = 0")
    # Loading the table is not part of the first query.
    total("SELECT count() AS n FROM logs")

    return {
        "version": session.query("SELECT version()", "TSV").bytes().decode().strip(),
        "runs": [[measure(sql) for _ in range(int(runs))] if sql else [] for sql in queries],
        "bytes": total("SELECT bytes_on_disk AS n FROM system.parts WHERE active AND table = 'logs'"),
    }


directory, action, *arguments = sys.argv[1:]
session = Session(directory)
session.query("CREATE DATABASE IF NOT EXISTS bench")
session.query("USE bench")
print(json.dumps({"ingest": ingest, "query": query}[action](*arguments)))
session.close()
