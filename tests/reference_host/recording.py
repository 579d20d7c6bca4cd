#!/usr/bin/env python3
"""Reads and writes recordings. A recording has a directory for each phase, with `journal.export` and the files in `log/`.

Usage: recording.py capture DIRECTORY PHASE   on the host: save what was logged since the previous phase
       recording.py publish DIRECTORY         outside it: replace the checked-in recording, without this machine's details
"""
import gzip
import io
import os
import re
import shutil
import subprocess
import sys
import urllib.parse
import urllib.request
from pathlib import Path

HERE = Path(__file__).resolve().parent
CHECKED_IN = HERE / "recording"
PHASES = ["routine", "failures"]
# These fields are long, and say nothing about an entry's source or meaning.
OMITTED = re.compile(
    rb"__CURSOR|_MACHINE_ID|_CAP_EFFECTIVE|_SELINUX_CONTEXT|_RUNTIME_SCOPE|_SOURCE_REALTIME_TIMESTAMP|_CMDLINE|_EXE|_GID"
    rb"|_SYSTEMD_(CGROUP|SLICE|USER_SLICE)|_AUDIT_.*|CODE_.*|TID|JOB_ID|SYSLOG_(RAW|TIMESTAMP)"
)


def parse_journal(data):
    """Returns the entries of the journal export format, each as a dictionary of bytes."""
    entries, entry, stream = [], {}, io.BytesIO(data)
    while line := stream.readline():
        name, equals, value = line[:-1].partition(b"=")
        if not name:
            entries.append(entry)
            entry = {}
        elif equals:
            entry[name] = value
        else:
            entry[name] = stream.read(int.from_bytes(stream.read(8), "little") + 1)[:-1]
    return entries


def format_journal(entries):
    def field(name, value):
        separator = b"\n" + len(value).to_bytes(8, "little") if b"\n" in value else b"="
        return name + separator + value + b"\n"

    return b"".join(b"".join(field(*item) for item in entry.items()) + b"\n" for entry in entries)


def journal(phase):
    return parse_journal((phase / "journal.export").read_bytes())


def log_files(directory):
    """Returns the log files below a directory, without the rotated ones. Samba names its files `log.NAME`."""
    samba = [path for path in directory.glob("samba/log.*") if not re.fullmatch(r"log\.\w+\.\d+(\.gz)?", path.name)]
    return sorted([*directory.rglob("*.log"), *samba])


def files(phase):
    """Returns the contents of a phase's files by their paths below /var/log."""
    return {path.relative_to(phase / "log"): path.read_bytes() for path in log_files(phase / "log")}


def phases_until(directory, name):
    return [directory / phase for phase in PHASES[: PHASES.index(name) + 1]]


def write(phase, entries, contents):
    phase.mkdir(parents=True)
    (phase / "journal.export").write_bytes(format_journal(entries))

    for name, content in contents.items():
        (phase / "log" / name).parent.mkdir(parents=True, exist_ok=True)
        (phase / "log" / name).write_bytes(content)


def with_rotated(path):
    """Returns everything that was written to a log file, also before it was rotated."""
    rotated = sorted(path.parent.glob(path.name + ".[0-9]*"), reverse=True)
    return b"".join((gzip.open if part.suffix == ".gz" else open)(part, "rb").read() for part in [*rotated, path])


def capture(directory, name):
    *earlier, phase = phases_until(directory, name)

    def identity(entry):
        return entry[b"__REALTIME_TIMESTAMP"], entry.get(b"MESSAGE")

    subprocess.run(["journalctl", "--sync"], check=True)
    saved = {identity(entry) for previous in earlier for entry in journal(previous)}
    entries = parse_journal(subprocess.check_output(["journalctl", "--output=export"]))
    entries = [entry for entry in entries if identity(entry) not in saved]

    contents = {path.relative_to("/var/log"): with_rotated(path) for path in log_files(Path("/var/log"))}
    for previous in earlier:
        for path, content in files(previous).items():
            assert contents[path].startswith(content), f"the beginning of {path} has changed"
            contents[path] = contents[path][len(content) :]

    write(phase, entries, {path: content for path, content in contents.items() if content})


def private_texts():
    """Returns what describes this machine, each with its replacement."""
    sources = [path.read_text() for path in Path("/etc/apt").glob("sources.list*/*")]
    urls = re.findall(r"https?://\S+", " ".join([*sources, *urllib.request.getproxies().values()]))
    hosts = {urllib.parse.urlsplit(url).hostname for url in urls} - {None, "localhost", "127.0.0.1"}

    texts = {host: "mirror.example.com" for host in hosts}
    texts |= {str(HERE.parents[1]): "/src", str(Path.home() / ".cache"): "/cache"}
    texts |= {os.uname().release: "6.1.0", os.uname().version: "#1 SMP"}
    return {text.encode(): replacement.encode() for text, replacement in texts.items()}


def publish(directory):
    replacements = private_texts()

    def scrub(data):
        for text, replacement in replacements.items():
            data = data.replace(text, replacement)
        return data

    def reduce(entry):
        return {name: scrub(value) for name, value in entry.items() if not OMITTED.fullmatch(name)}

    phases = {name: (journal(directory / name), files(directory / name)) for name in PHASES}
    shutil.rmtree(CHECKED_IN, ignore_errors=True)
    for name, (entries, contents) in phases.items():
        write(CHECKED_IN / name, map(reduce, entries), {path: scrub(content) for path, content in contents.items()})


if __name__ == "__main__":
    {"capture": capture, "publish": publish}[sys.argv[1]](Path(sys.argv[2]), *sys.argv[3:])
