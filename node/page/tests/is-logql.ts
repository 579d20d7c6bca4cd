// Tests the choice between a search and LogQL.
import assert from "node:assert/strict";
import { test } from "node:test";
import { isLogQL, isMetric, isUnfinishedMetric } from "../src/is-logql";

test("a text without a selector is a search, even if it starts like a function", () => {
  const calls = ["max(retries)", "count (5)", "count(*)", "sum(a) / count(b)", "rate(app[5m])", "min(1, 2)", "sort by (name)"];
  const vectors = ["vector(x)", "vector(3) is empty", "vector(3", "vector(1, 2)", "std::vector(5)"];
  const braces = ['count({"a":1})', "max({id})", "call({id=5})", 'failed call({a="b"})', 'up{job="a"}', '"rate({a=`b`}[1m])"'];

  for (const text of [...calls, ...vectors, ...braces, "502", "2026-12-18", "(a OR b)"]) {
    assert.ok(!isLogQL(text) && !isMetric(text), text);
  }
});

test("a metric query has a selector, or is complete without one", () => {
  const selecting = [
    '2 * rate({a="b"}[1m])',
    'sum by(a)(rate({a="b"}[1m]))',
    'topk(5, sum without (a, b) (rate( {a=~"b"}[1m])))',
    'quantile_over_time(0.99, {a="b"} | unwrap x [1m])',
    'vector(0) or on () count_over_time({a="b"}[1m])',
    '# errors\nrate({a="b"}[1m])',
    'rat({a="b"}[1m]',
    "rate({ap",
  ];
  const constant = [
    "vector(1)",
    "1 + vector( 1.5 ) * 2",
    "sum by (a) (vector(1)) > bool 0",
    'label_replace(vector(1), "a", "b", "", "")',
  ];

  for (const text of [...selecting, ...constant]) assert.ok(isLogQL(text) && isMetric(text), text);
});

test("a log query is no metric query", () => {
  for (const text of ['{a="b"} |= "max(x)"', '({a="b"})', '# all\n{a="b"}']) assert.ok(isLogQL(text) && !isMetric(text), text);
});

test("a call is unfinished until its parentheses are closed", () => {
  for (const text of ["sum(", "sum(ra", "sum by (ho", "sum by (host) ", "sum by (host) (ra"])
    assert.ok(isUnfinishedMetric(text), text);
  for (const text of ["sum", "max(retries)", "count (5)", "failed (code"]) assert.ok(!isUnfinishedMetric(text), text);
});
