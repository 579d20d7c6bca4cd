#!/usr/bin/env python3
"""Run the queries of the LogQL suite at a hub, and compare each response with that of a single store.

The suite's lines are spread over the sites. The store gets all of them, with the label `site`. The responses recorded from Loki
do not have this label, so they are not used here. Labels, series and volumes are compared too.
Exit status: 0 if all responses are equal, 1 otherwise."""
import argparse, collections, contextlib, json, sys, time, zlib
from concurrent.futures import ThreadPoolExecutor

from run_exam import EXAMS, LIMIT, SEC, THREADS, Miss, Server, Skip, cut, entries_of, same, tables

FORWARD_TIMEOUT_S = 120
LABEL_REQUESTS = [
    ('labels', {}),
    ('labels', {'query': '{site="b"}'}),
    ('label/site/values', {}),
    ('label/site/values', {'query': '{app="web"}'}),
    ('label/app/values', {'query': '{site=~"a|c"}'}),
    ('series', {'match[]': '{site=~".+"}'}),
    ('series', {'match[]': '{app="api", site!="a"}'}),
    ('index/volume', {'query': '{site=~".+"}'}),
    ('index/volume', {'query': '{app=~".+"}', 'limit': 2}),
    ('index/volume', {'query': '{env="prod"}', 'targetLabels': 'site,app'}),
    ('index/volume', {'query': '{env="prod"}', 'aggregateBy': 'labels'}),
    ('index/volume_range', {'query': '{app="api"}', 'targetLabels': 'site', 'step': 60}),
]
# The suite itself never names the label `site`.
SITE_QUERIES = [
    '{site="b"}',
    '{app="api", site!~"a|b"} |= "error"',
    '{app="api", site=""}',
    '{app="api"} | site="c" | line_format "{{.site}} {{.pod}}"',
    '{app="api"} | drop site',
    '{app="api"} | label_format place=site',
    'sum by (site) (bytes_over_time({env="prod"}[1m]))',
    'sum without (site) (count_over_time({env="prod"}[1m]))',
    'count_over_time({app="api"} | keep app [1m])',
    'avg(sum by (site) (rate({env="prod"}[1m])))',
    'topk(1, sum by (site) (sum_over_time({app="api"} | logfmt | unwrap lat [1m])))',
    'avg_over_time({app="api"} | logfmt | unwrap lat [1m]) by (app)',
    'quantile_over_time(0.9, {app="api"} | logfmt | unwrap lat [1m]) by (app)',
    'sum(rate({site="c"} |= "error" [1m])) / sum(rate({app="api"}[1m]))',
    'absent_over_time({site="b", app="sparse"}[10s])',
]


class Fleet(Server):
    """Sends pushes to the sites and the store, and queries to the hub and the store."""
    def __init__(self, args):
        super().__init__(args.store, tenants=True)
        self.hub, self.split_streams = self.server(args.hub), args.split_streams
        self.sites = {name: self.server(url) for name, url in args.site}
        self.ranges, self.compared, self.differences = {}, [], []

    def server(self, url):
        server = Server(url, tenants=True)
        server.run = self.run
        return server

    def push(self, space, streams):
        names, first = list(self.sites), zlib.crc32(space.encode())
        for n, (labels, entries) in enumerate(streams):
            parts = collections.defaultdict(list)
            for row, entry in enumerate(entries):
                parts[names[(first + n + row * self.split_streams) % len(names)]].append(entry)
            for name, part in parts.items():
                self.sites[name].push(space, [(labels, part)])
            super().push(space, [({**labels, 'site': name}, part) for name, part in parts.items()])
        times = [entry[0] for _, entries in streams for entry in entries]
        self.ranges[space] = {'start': min(times) - SEC, 'end': max(times) + SEC}

    def ask(self, path, space, query, categorize=False, **params):
        headers = {'X-Loki-Response-Encoding-Flags': 'categorize-labels'} if categorize else {}
        self.compare(path, space, {'query': query, **params}, headers)
        raise Skip('the recorded response does not apply')

    def compare(self, path, space, params, headers=()):
        got, want = (comparable(*server.call('GET', path, space, params, headers=headers)) for server in (self.hub, self))
        self.compared.append(want)
        if not same(got, want):
            got, want = first_difference(got, want)
            self.differences.append(f'FAIL {path} {cut(params)}\n     hub   {cut(got)}\n     store {cut(want)}')

    def wait_for_copies(self, query):
        """Wait until the hub has a copy of each line that the query selects in the store. Returns their number."""
        def lines(server, space, query):
            status, data = Server.ask(server, 'query_range', space, query, limit=LIMIT, **self.ranges[space])
            if status != 200:
                raise Miss(f'{query}: {status} {data}')
            return sorted(entry[:2] for entry in entries_of(data))
        deadline, count = time.monotonic() + FORWARD_TIMEOUT_S, 0
        for space in self.ranges:
            want = lines(self, space, query)
            while (got := lines(self.hub, space, query.replace('{', '{__forwarded__="true", ', 1))) != want:
                if time.monotonic() > deadline:
                    raise Miss(f'{query}: the hub has {len(got)} copies of {len(want)} lines in {space}')
                time.sleep(0.2)
            count += len(want)
        return count


def comparable(status, response):
    """A response as nested lists, without statistics and the text of an error."""
    def lists(value):
        if isinstance(value, dict):
            return [[key, lists(item)] for key, item in sorted(value.items())]
        return [lists(item) for item in value] if isinstance(value, list) else value
    if status != 200:
        return [status]
    if isinstance(response.get('data'), dict):
        response['data'].pop('stats', None)
    return [status, lists(response)]


def first_difference(got, want):
    """The first parts that differ and are short enough to print."""
    while isinstance(got, list) and isinstance(want, list) and len(str(got) + str(want)) > 600:
        got, want = next(pair for pair in zip(got + ['(end)'], want + ['(end)']) if not same(*pair))
    return got, want


def run_case(exam, i):
    with contextlib.suppress(Skip):
        exam.sit(i)


def main():
    cli = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    cli.add_argument('--hub', required=True, metavar='URL')
    cli.add_argument('--store', required=True, metavar='URL', help='a node without sites')
    cli.add_argument('--site', required=True, nargs=2, action='append', metavar=('NAME', 'URL'), help='the sites a, b and c')
    cli.add_argument('--split-streams', action='store_true', help='spread the lines of each stream, not whole streams')
    cli.add_argument('--forwarded', action='append', default=[], metavar='QUERY', help='wait until these lines are forwarded')
    cli.add_argument('--only', default=','.join(EXAMS), help='some of: %(default)s')
    cli.add_argument('--sample', nargs='+', metavar='FILE', help='other tables of the same formats, or a folder of them')
    args = cli.parse_args()
    fleet = Fleet(args)
    exams = [EXAMS[name](fleet, name, json.loads(path.read_text())) for name, path in tables(args.only.split(','), args.sample)]
    cases = [(exam, i) for exam in exams for i in range(len(exam.cases))]
    with ThreadPoolExecutor(THREADS) as pool:
        list(pool.map(lambda case: case[0].prepare(case[1]), cases))
        copies = sum(map(fleet.wait_for_copies, args.forwarded))
        list(pool.map(lambda case: run_case(*case), cases))
    if 'engine0' in fleet.ranges:
        queries = [('query_range', {'query': query, 'step': 30, 'limit': LIMIT}) for query in SITE_QUERIES]
        for path, params in LABEL_REQUESTS + queries:
            fleet.compare(path, 'engine0', {**params, **fleet.ranges['engine0']})
    with_sites = sum("['site', " in str(response) for response in fleet.compared)
    totals = {'compared': len(fleet.compared), 'with_site_label': with_sites, 'copies': copies, 'different': len(fleet.differences)}
    print(*fleet.differences, json.dumps(totals), sep='\n')
    sys.exit(bool(fleet.differences))


if __name__ == '__main__':
    main()
