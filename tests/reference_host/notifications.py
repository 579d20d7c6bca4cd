"""Checks what a site with one receiver and no rule hears of the recording."""
import datetime
import http.server
import json
import queue
import signal
import subprocess
import threading

from check import DEADLINE_SECONDS, EXPECTED, KNOWN_GAPS

PORT = 3101
ENABLED, DISABLED = "new_errors = true", "new_errors = false"


class Receiver(http.server.BaseHTTPRequestHandler):
    bodies = queue.Queue()

    def do_POST(self):
        self.bodies.put(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_):
        pass


def configure(directory):
    """Adds a receiver. The check for new errors starts later, so that the result does not depend on the agent's speed."""
    threading.Thread(target=http.server.HTTPServer(("127.0.0.1", PORT), Receiver).serve_forever, daemon=True).start()
    (directory / "receivers.toml").write_text(f"[receivers.hook]\nwebhook = 'http://127.0.0.1:{PORT}/'\n")

    settings = directory / "grapevine.toml"
    assert ENABLED in settings.read_text()
    settings.write_text(settings.read_text().replace(ENABLED, f'{DISABLED}\nevaluation_interval = "2s"'))


def headline_time(alert):
    """Returns the time of the last line that an alert's summary quotes, or else of its last line."""
    message = alert["annotations"]["summary"].partition(": ")[2]
    lines = [line for line in alert["lines"] if message in line["line"]] or alert["lines"]
    return datetime.datetime.fromisoformat(lines[-1]["at"]).timestamp()


def is_known(phase, kind, name, text=""):
    """Whether known-gaps.toml accepts a problem. A missed row cannot be announced, and a wrong one usually is."""
    return any((gap["name"], gap["kind"]) == (name, kind) and gap.get("text", "") in text for gap in KNOWN_GAPS.get(phase, []))


def check(directory, server, failures_start):
    """Prints the problems, and returns whether there are none. `failures_start` is the time at which routine work has ended."""
    # One old line makes the host, and so all its services, learned.
    old = datetime.datetime.fromtimestamp(failures_start - 9 * 86400, datetime.UTC).isoformat()
    push = ["grapevine", "push", "--own-times", "--label=host=web1", "--label=service_name=earlier"]
    subprocess.run(push, input=f"{old} started\n", text=True, check=True)

    # The recording is older than the join, so it would count as the host's backlog.
    subprocess.run(["grapevine", "host", "retire", "web1"], check=True)

    settings = directory / "grapevine.toml"
    settings.write_text(settings.read_text().replace(DISABLED, ENABLED))
    server.send_signal(signal.SIGHUP)

    expected = {name: case for name, case in EXPECTED["failures"].items() if not is_known("failures", "missed", name)}
    unheard, needless = expected, []
    while unheard:
        try:
            body = Receiver.bodies.get(timeout=DEADLINE_SECONDS)
        except queue.Empty:
            break

        for alert in (alert for alert in body["alerts"] if alert["labels"]["alertname"] == "NewError"):
            texts = [*alert["labels"].values(), *alert["annotations"].values()]
            has = lambda service, part: alert["labels"]["service"] == service and any(part in text for text in texts)
            unheard = {name: case for name, case in unheard.items() if not has(case["service"], case["cause"])}

            if headline_time(alert) < failures_start:
                needless.append((alert["labels"]["service"], alert["annotations"]["summary"]))

    unexpected = [headline for service, headline in needless if not is_known("routine", "wrong", service, headline)]
    for name in unheard:
        print(f"UNHEARD {name}")
    for headline in unexpected:
        print(f"NEEDLESS {headline}")
    heard, total = len(expected) - len(unheard), len(EXPECTED["failures"])
    print(f"notifications: {heard} of {total} failures, {len(needless)} needless alerts", flush=True)
    return not unheard and not unexpected
