#!/usr/bin/env python3
"""Generates the dashboards in dashboards/ from the panels below; with --check it only reports which are out of date.

pip install -r requirements.txt. `cargo xtask watch` runs every query against a real Prometheus.
"""

import argparse
import json
import pathlib
import sys
from dataclasses import dataclass, field

from grafana_foundation_sdk.builders import common, dashboard, prometheus, stat, timeseries
from grafana_foundation_sdk.cog.encoder import JSONEncoder
from grafana_foundation_sdk.models import common as values
from grafana_foundation_sdk.models import dashboard as models

FOLDER = pathlib.Path(__file__).parent / "dashboards"
SOURCE = models.DataSourceRef(type_val="prometheus", uid="${datasource}")
# The nodes that were chosen, in a query.
HERE = 'instance=~"$instance"'
RATE = "[$__rate_interval]"


@dataclass
class Graph:
    """Lines over time. `queries` are pairs of PromQL and legend."""

    title: str
    unit: str
    queries: list[tuple[str, str]]
    about: str = ""
    width: int = 8
    stacked: bool = False


@dataclass
class Number:
    """One number, red from `bad_from` on, or below `bad_below`."""

    title: str
    query: str
    about: str = ""
    unit: str = "short"
    bad_from: float | None = None
    bad_below: float | None = None


@dataclass
class Board:
    """A dashboard with rows of panels."""

    uid: str
    title: str
    rows: list[tuple[str, list[Graph | Number]]]
    variables: dict[str, str] = field(default_factory=dict)


def quantile(share: float, metric: str, by: str, select: str = "") -> str:
    """A quantile of a histogram."""
    where = ",".join(filter(None, [HERE, select]))
    return f"histogram_quantile({share}, sum by (le, {by}) (rate({metric}_bucket{{{where}}}{RATE})))"


def rate(metric: str, by: str, select: str = "", over: str = RATE) -> str:
    """How fast a counter grows."""
    where = ",".join(filter(None, [HERE, select]))
    return f"sum by ({by}) (rate({metric}{{{where}}}{over}))"


def flagged(metric: str) -> str:
    """The nodes that a metric names, or a line at 0 without any."""
    return f'max by (node, sign) ({metric}) or on () label_replace(vector(0), "node", "none", "", "")'


def latency(api: str) -> list[tuple[str, str]]:
    """Median and the slow end of an API's requests."""
    select = f'api="{api}"'
    return [
        (quantile(share, "dlog_request_seconds", "instance", select), f"{{{{instance}}}} {name}")
        for share, name in [(0.5, "median"), (0.99, "99%")]
    ]


OVERVIEW = Board(
    "dlog-overview",
    "DistributedLog / Overview",
    [
        (
            "Health",
            [
                Number("Ready nodes", f"sum(dlog_ready{{{HERE}}})", bad_below=1),
                Number("Unreachable nodes", 'sum(up{job="dlog"} == bool 0)', bad_from=1),
                Number("Partitions without a leader", "max(dlog_leaderless_partitions)", bad_from=1),
                Number("Under-replicated partitions", "sum(dlog_under_replicated_partitions)", bad_from=1),
                Number("Offline partitions", "sum(dlog_offline_partitions)", bad_from=1),
                Number(
                    "Fullest disk",
                    "max(dlog_disk_used_ratio)",
                    unit="percentunit",
                    bad_from=0.8,
                ),
            ],
        ),
        (
            "Clients",
            [
                Graph("Records received", "cps", [(rate("dlog_messages_in_total", "instance"), "{{instance}}")], stacked=True),
                Graph("Bytes received", "Bps", [(rate("dlog_bytes_in_total", "instance"), "{{instance}}")], stacked=True),
                Graph("Bytes sent", "Bps", [(rate("dlog_bytes_out_total", "instance"), "{{instance}}")], stacked=True),
                Graph("Produce latency", "s", latency("Produce"), "Time from receiving a request to sending its response, including flushes and replication."),
                Graph("Fetch latency", "s", latency("Fetch"), "Excludes the time spent waiting for new records."),
                Graph(
                    "Request errors",
                    "cps",
                    [(rate("dlog_request_errors_total", "api, error") + " > 0 or vector(0)", "{{api}} {{error}}")],
                ),
                Graph(
                    "What Produce and Fetch wait for",
                    "s",
                    [
                        (
                            quantile(0.99, "dlog_request_wait_seconds", "api, cause", 'api=~"Produce|Fetch",cause!="clients"'),
                            "{{api}}: {{cause}} 99%",
                        ),
                    ],
                    "disk: a local flush, or a read of old records. replicas: replication to the ISR after the local flush. quota: throttling by a quota or a nearly full disk.",
                ),
                Graph("Connections", "short", [(f"dlog_connections{{{HERE}}}", "{{instance}}")]),
                Graph(
                    "Highest consumer lag",
                    "s",
                    [("topk(5, max by (group) (dlog_group_lag_seconds)) or vector(0)", "{{group}}")],
                    "Age of the oldest record that a group has not read.",
                ),
            ],
        ),
        (
            "Processes",
            [
                Graph("CPU", "percentunit", [(rate("process_cpu_seconds_total", "instance", 'job="dlog"'), "{{instance}}")], "100% is one core."),
                Graph("Memory", "bytes", [(f'process_resident_memory_bytes{{job="dlog",{HERE}}}', "{{instance}}")]),
                Graph(
                    "Open files",
                    "percentunit",
                    [(f'process_open_fds{{job="dlog",{HERE}}} / process_max_fds{{job="dlog",{HERE}}}', "{{instance}}")],
                    "Share of the open-file limit in use.",
                ),
                Graph("Version", "short", [(f"count by (version, commit) (dlog_build_info{{{HERE}}})", "{{version}} {{commit}}")], "Shows two versions during a rolling upgrade."),
                Graph(
                    "Probe: write and read back",
                    "s",
                    [(quantile(0.99, "dlog_probe_seconds", "instance"), "{{instance}} 99%")],
                    "Every few seconds, each node produces a test record and fetches it.",
                ),
                Graph("Failed probes", "cps", [(rate("dlog_probe_failures_total", "instance"), "{{instance}}")]),
            ],
        ),
    ],
)

TOPICS = Board(
    "dlog-topics",
    "DistributedLog / Topics",
    [
        (
            "Traffic",
            [
                # Of most topics the figures are in /metrics/partitions, which is scraped once a minute.
                Graph(title, unit, [(rate(metric, "topic", 'topic=~"$topic"', "[5m]"), "{{topic}}")], width=8)
                for title, unit, metric in [
                    ("Records received", "cps", "dlog_topic_messages_in_total"),
                    ("Bytes received", "Bps", "dlog_topic_bytes_in_total"),
                    ("Bytes sent", "Bps", "dlog_topic_bytes_out_total"),
                ]
            ],
        ),
        (
            "Stored data",
            [
                Graph("Size, all replicas", "bytes", [('sum by (topic) (dlog_partition_log_size_bytes{topic=~"$topic"})', "{{topic}}")]),
                Graph(
                    "Records",
                    "short",
                    [
                        (
                            'sum by (topic) (max by (topic, partition) (dlog_partition_log_end_offset{topic=~"$topic"})'
                            ' - max by (topic, partition) (dlog_partition_log_start_offset{topic=~"$topic"}))',
                            "{{topic}}",
                        )
                    ],
                    "Computed from offsets, so it includes records that compaction removed.",
                ),
                Graph(
                    "Busiest partitions",
                    "cps",
                    [
                        (
                            'topk(10, sum by (topic, partition) (rate(dlog_partition_log_end_offset{topic=~"$topic"}[5m])'
                            ' and dlog_partition_leader == 1))',
                            "{{topic}}-{{partition}}",
                        )
                    ],
                    "Records per second. An outlier indicates skewed keys.",
                ),
                Graph(
                    "In-sync replicas missing",
                    "short",
                    [
                        (
                            'sum by (topic) (dlog_partition_replicas{topic=~"$topic"}'
                            ' - dlog_partition_in_sync_replicas{topic=~"$topic"})',
                            "{{topic}}",
                        )
                    ],
                ),
                Graph(
                    "Relaxed flush policies",
                    "short",
                    [("count by (topic, policy) (dlog_relaxed_flush_info) or vector(0)", "{{topic}} {{policy}}")],
                    "Topics that acknowledge records before they are flushed to disk.",
                ),
                Graph("Dirty ratio", "percentunit", [('max by (topic) (dlog_partition_dirty_ratio{topic=~"$topic"}) or vector(0)', "{{topic}}")], "Covers only compacted topics."),
            ],
        ),
    ],
    {"topic": "label_values(dlog_topic_bytes_in_total, topic)"},
)

GROUPS = Board(
    "dlog-groups",
    "DistributedLog / Groups and lag",
    [
        (
            "All groups",
            [
                Graph("Groups by state", "short", [("sum by (state) (dlog_groups)", "{{state}}")]),
                Graph("Members", "short", [("sum(dlog_group_members)", "members")]),
                Graph("Rebalances", "cps", [(f"sum(rate(dlog_group_rebalances_total{RATE}))", "rebalances")]),
                Graph("Members of a group", "short", [('max by (group) (dlog_group_size{group=~"$group"})', "{{group}}")], width=12),
                Graph(
                    "Rebalances of a group",
                    "short",
                    [('changes((max by (group) (dlog_group_epoch{group=~"$group"}))[10m:])', "{{group}}")],
                    "In the last ten minutes.",
                    width=12,
                ),
            ],
        ),
        (
            "Lag",
            [
                Graph(
                    "Lag in time",
                    "s",
                    [('max by (group) (dlog_group_lag_seconds{group=~"$group"})', "{{group}}")],
                    "Age of the oldest record that a group has not read, by the record's timestamp.",
                    width=12,
                ),
                Graph("Lag in records", "short", [('max by (group) (dlog_group_lag_records{group=~"$group"})', "{{group}}")], width=12),
                Graph(
                    "Partitions furthest behind",
                    "s",
                    [
                        (
                            'topk(10, max by (group, topic, partition) (dlog_group_partition_lag_seconds{group=~"$group"}))',
                            "{{group}}: {{topic}}-{{partition}}",
                        )
                    ],
                    "From /metrics/partitions.",
                    width=12,
                ),
                Graph(
                    "Records read",
                    "cps",
                    [
                        (
                            "sum by (group, topic) (clamp_min(deriv("
                            'dlog_group_partition_committed_offset{group=~"$group"}[5m]), 0))',
                            "{{group}}: {{topic}}",
                        )
                    ],
                    "Computed from the group's committed offsets.",
                    width=12,
                ),
            ],
        ),
        (
            "Transactions",
            [
                Graph("Open transactions", "short", [(f"sum by (instance) (dlog_open_transactions{{{HERE}}})", "{{instance}}")]),
                Graph(
                    "Completed transactions",
                    "cps",
                    [
                        (f"sum(rate(dlog_transactions_committed_total{RATE}))", "committed"),
                        (f"sum(rate(dlog_transactions_aborted_total{RATE}))", "aborted"),
                    ],
                ),
                Graph("Oldest open transaction", "s", [("max(dlog_oldest_open_transaction_age_seconds)", "age")], "An open transaction blocks read_committed consumers."),
            ],
        ),
    ],
    {"group": "label_values(dlog_group_lag_records, group)"},
)

STORAGE = Board(
    "dlog-storage",
    "DistributedLog / Storage and disk",
    [
        (
            "Disk",
            [
                Graph(
                    "Disk usage",
                    "percentunit",
                    [(f"dlog_disk_used_ratio{{{HERE}}}", "{{instance}}")],
                    "By default, producers are throttled at 95%.",
                ),
                Graph("Time until full", "s", [(f"dlog_disk_free_bytes{{{HERE}}} / clamp_min(-deriv(dlog_disk_free_bytes{{{HERE}}}[1h]), 1)", "{{instance}}")], "Extrapolated from the last hour."),
                Graph("Log size", "bytes", [(f"dlog_log_bytes{{{HERE}}}", "{{instance}}")], stacked=True),
                Graph(
                    "Flush latency",
                    "s",
                    [
                        (quantile(0.5, "dlog_flush_seconds", "instance"), "{{instance}} median"),
                        (quantile(0.99, "dlog_flush_seconds", "instance"), "{{instance}} 99%"),
                    ],
                    "Usually the largest part of the produce latency.",
                ),
                Graph("Flushes per second", "ops", [(rate("dlog_flush_seconds_count", "instance"), "{{instance}}")]),
                Graph(
                    "Storage errors",
                    "cps",
                    [
                        (rate("dlog_flush_failures_total", "instance"), "{{instance}} failed flushes"),
                        (rate("dlog_checksum_errors_total", "instance, source"), "{{instance}} damaged, {{source}}"),
                        (rate("dlog_disk_refused_batches_total", "instance"), "{{instance}} rejected: disk full"),
                    ],
                ),
                Graph("Producer throttling", "percentunit", [(rate("dlog_disk_throttled_seconds_total", "instance"), "{{instance}}")], "Time for which producers are throttled because the disk is nearly full."),
            ],
        ),
        (
            "Logs",
            [
                Graph("Segments", "short", [(f"dlog_segments{{{HERE}}}", "{{instance}}")]),
                Graph("Segments kept open", "percentunit", [(f"dlog_open_segments{{{HERE}}} / dlog_open_segments_limit{{{HERE}}}", "{{instance}}")]),
                Graph("Segments mapped", "percentunit", [(f"dlog_mapped_segments{{{HERE}}} / dlog_mapped_segments_limit{{{HERE}}}", "{{instance}}")]),
                Graph("Partitions to open", "short", [(f"dlog_partitions_to_open{{{HERE}}}", "{{instance}}")], "Partitions that remain to be recovered after a start."),
            ],
        ),
        (
            "Compaction",
            [
                Graph("Logs awaiting compaction", "short", [(f"dlog_compaction_due_partitions{{{HERE}}}", "{{instance}}")]),
                Graph("Bytes read", "Bps", [(rate("dlog_compaction_bytes_read_total", "instance"), "{{instance}}")]),
                Graph("Bytes reclaimed", "Bps", [(rate("dlog_compaction_bytes_removed_total", "instance"), "{{instance}}")]),
                Graph("Runs", "cps", [(rate("dlog_compaction_runs_total", "end"), "{{end}}")]),
                Graph("Logs that cannot be compacted", "short", [(f"dlog_compaction_uncleanable_partitions{{{HERE}}}", "{{instance}}")]),
            ],
        ),
        (
            "Uploads to object storage",
            [
                Graph("Upload lag", "s", [(f"dlog_remote_lag_seconds{{{HERE}}}", "{{instance}}")], "Age of the oldest record that is not yet uploaded. Empty unless dlog.remote.url is set."),
                Graph("Age of the newest backup", "s", [("min(dlog_backup_age_seconds)", "age")]),
                Graph("Uploaded", "Bps", [(rate("dlog_remote_uploaded_bytes_total", "instance"), "{{instance}}")], stacked=True),
                Graph(
                    "Requests",
                    "cps",
                    [
                        (rate("dlog_remote_requests_total", "operation"), "{{operation}}"),
                        (rate("dlog_remote_failed_requests_total", "operation"), "{{operation}} failed"),
                    ],
                ),
                Graph(
                    "Size in object storage",
                    "bytes",
                    [(f"sum(dlog_remote_size_bytes{{{HERE}}})", "segments"), (f"sum(dlog_remote_garbage_bytes{{{HERE}}})", "garbage")],
                    stacked=True,
                ),
                Graph("Partitions awaiting restore", "short", [("max(dlog_remote_restoring_partitions)", "partitions")]),
            ],
        ),
        (
            "Tiered storage",
            [
                Graph(
                    "Only in object storage",
                    "bytes",
                    [(f"sum(dlog_tiered_offloaded_bytes{{{HERE}}})", "offloaded"), (f"sum(dlog_tiered_borrowed_bytes{{{HERE}}})", "borrowed")],
                    "Empty until the cluster has had a tiered topic.",
                ),
                Graph("Overdue for offloading", "bytes", [(f"dlog_tiered_overdue_bytes{{{HERE}}}", "{{instance}}")], "Local segments that are past the local retention."),
                Graph(
                    "Needs a repair",
                    "short",
                    [(f"sum(dlog_tiered_{name}{{{HERE}}})", name.replace("_", " ")) for name in ["halted_partitions", "lost_segments", "held_segments"]],
                    "`dlog remote status` explains how to repair them.",
                ),
                Graph("Downloads for clients", "s", [(quantile(0.99, "dlog_tiered_read_seconds", "instance"), "{{instance}} 99%")]),
                Graph("Failed downloads", "cps", [(rate("dlog_tiered_read_errors_total", "instance"), "{{instance}}")]),
                Graph("Read buffer memory", "bytes", [(f"dlog_tiered_read_memory_bytes{{{HERE}}}", "{{instance}}")]),
            ],
        ),
    ],
)

CLUSTER = Board(
    "dlog-cluster",
    "DistributedLog / Cluster",
    [
        (
            "Controller and leaders",
            [
                Graph("Controller", "short", [(f"dlog_controller_id{{{HERE}}}", "reported by {{instance}}")], "Id of the node; -1 when there is none."),
                Graph("Brokers", "short", [("max by (state) (dlog_brokers)", "{{state}}")]),
                Graph("Partitions led", "short", [(f"dlog_partitions_led{{{HERE}}}", "{{instance}}")], stacked=True),
                Graph("Replicas per node", "short", [(f"dlog_partitions{{{HERE}}}", "{{instance}}")]),
                Graph("Leader elections", "cps", [(rate("dlog_leader_elections_total", "instance"), "to {{instance}}")]),
                Graph("Metadata changes", "cps", [("max(rate(dlog_metadata_entries[5m]))", "entries")]),
            ],
        ),
        (
            "Replicas",
            [
                Graph("Under-replicated partitions", "short", [(f"dlog_under_replicated_partitions{{{HERE}}}", "{{instance}}")], "Partitions by the node that leads them."),
                Graph("Partitions under min ISR", "short", [(f"dlog_under_min_isr_partitions{{{HERE}}}", "{{instance}}")]),
                Graph("Partitions without a leader", "short", [("max(dlog_leaderless_partitions)", "partitions")]),
                Graph(
                    "ISR shrinks and expansions",
                    "cps",
                    [
                        (rate("dlog_isr_shrinks_total", "instance"), "{{instance}} shrinks"),
                        (rate("dlog_isr_expands_total", "instance"), "{{instance}} expansions"),
                    ],
                ),
                Graph("Replication lag", "short", [(f"dlog_replication_lag_records{{{HERE}}}", "{{instance}}"), (f"dlog_isr_lag_records{{{HERE}}}", "{{instance}} in sync")], "Lag, in records, of the replica that is furthest behind, and of the slowest in-sync replica."),
                Graph(
                    "How long producers wait for replicas",
                    "s",
                    [(quantile(0.99, "dlog_request_wait_seconds", "instance", 'cause="replicas"'), "{{instance}} 99%")],
                    "After the record is on the leader's disk.",
                ),
            ],
        ),
        (
            "Unhealthy nodes",
            [
                Graph("Degraded", "short", [(flagged("dlog_node_degraded"), "{{node}} {{sign}}")], "The partitions of these nodes have new leaders where possible."),
                Graph("Symptoms", "short", [(flagged("dlog_node_sick"), "{{node}} {{sign}}")], "Shown whether or not the controller has degraded the node."),
                Graph("Demoted", "short", [(flagged("dlog_node_demoted"), "{{node}}")], "Nodes demoted with `dlog cluster demote`."),
                Graph("Sync latency", "s", [(f"dlog_disk_sync_seconds{{{HERE}}}", "{{instance}}")]),
                Graph("Oldest unfinished write or sync", "s", [(f"dlog_disk_stalled_seconds{{{HERE}}}", "{{instance}}")]),
                Graph("Workers blocked for", "s", [(f"dlog_workers_blocked_seconds{{{HERE}}}", "{{instance}}")]),
            ],
        ),
    ],
)

BOARDS = [OVERVIEW, TOPICS, GROUPS, STORAGE, CLUSTER]


def query(expr: str, legend: str, at: int) -> prometheus.Dataquery:
    return prometheus.Dataquery().expr(expr).legend_format(legend).ref_id(chr(ord("A") + at)).datasource(SOURCE)


def graph(panel: Graph) -> timeseries.Panel:
    stacking = values.StackingMode.NORMAL if panel.stacked else values.StackingMode.NONE
    legend = (
        common.VizLegendOptions()
        .show_legend(True)
        .display_mode(values.LegendDisplayMode.LIST)
        .placement(values.LegendPlacement.BOTTOM)
    )
    made = (
        timeseries.Panel()
        .title(panel.title)
        .description(panel.about)
        .unit(panel.unit)
        .axis_soft_min(0)
        .span(panel.width)
        .height(8)
        .datasource(SOURCE)
        .fill_opacity(30 if panel.stacked else 5)
        .stacking(common.StackingConfig().mode(stacking))
        .tooltip(common.VizTooltipOptions().mode(values.TooltipDisplayMode.MULTI))
        .legend(legend)
    )
    for at, (expr, name) in enumerate(panel.queries):
        made.with_target(query(expr, name, at))
    return made


def number(panel: Number) -> stat.Panel:
    steps = [models.Threshold(value=None, color="green")]
    if panel.bad_from is not None:
        steps.append(models.Threshold(value=panel.bad_from, color="red"))
    if panel.bad_below is not None:
        steps = [models.Threshold(value=None, color="red"), models.Threshold(value=panel.bad_below, color="green")]
    thresholds = dashboard.ThresholdsConfig().mode(models.ThresholdsMode.ABSOLUTE).steps(steps)
    return (
        stat.Panel()
        .title(panel.title)
        .description(panel.about)
        .unit(panel.unit)
        .span(4)
        .height(4)
        .datasource(SOURCE)
        .thresholds(thresholds)
        .color_mode(values.BigValueColorMode.BACKGROUND)
        .graph_mode(values.BigValueGraphMode.NONE)
        .with_target(query(panel.query, "", 0))
    )


def choice(name: str, labels: str) -> dashboard.QueryVariable:
    return (
        dashboard.QueryVariable(name)
        .label(name.capitalize())
        .datasource(SOURCE)
        .query(labels)
        .refresh(models.VariableRefresh.ON_TIME_RANGE_CHANGED)
        .sort(models.VariableSort.ALPHABETICAL_ASC)
        .multi(True)
        .include_all(True)
        .all_value(".*")
        .current(models.VariableOption(selected=True, text="All", value="$__all"))
    )


def make(board: Board) -> str:
    """The dashboard as Grafana reads it."""
    links = (
        dashboard.DashboardLink("DistributedLog")
        .type(models.DashboardLinkType.DASHBOARDS)
        .tags(["dlog"])
        .as_dropdown(True)
        .keep_time(True)
        .include_vars(True)
    )
    made = (
        dashboard.Dashboard(board.title)
        .uid(board.uid)
        .tags(["dlog"])
        .refresh("30s")
        .time("now-3h", "now")
        .tooltip(models.DashboardCursorSync.CROSSHAIR)
        .link(links)
        .with_variable(dashboard.DatasourceVariable("datasource").label("Prometheus").type("prometheus"))
        .with_variable(choice("instance", "label_values(dlog_build_info, instance)"))
    )
    for name, labels in board.variables.items():
        made.with_variable(choice(name, labels))
    for title, panels in board.rows:
        made.with_row(dashboard.Row(title))
        for panel in panels:
            made.with_panel(graph(panel) if isinstance(panel, Graph) else number(panel))
    built = made.build()
    for at, placed in enumerate(built.panels or [], start=1):
        placed.id_val = at
    return json.dumps(built, cls=JSONEncoder, indent=1, sort_keys=True) + "\n"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="write nothing; fail when a dashboard is out of date")
    check = parser.parse_args().check
    made = {f"{board.uid}.json": make(board) for board in BOARDS}
    there = {path.name for path in FOLDER.glob("*.json")}
    stale = [name for name, text in made.items() if name not in there or (FOLDER / name).read_text() != text]
    gone = sorted(there - made.keys())
    if check:
        for name in stale + gone:
            print(f"{FOLDER / name} is out of date: run {__file__}", file=sys.stderr)
        return 1 if stale or gone else 0
    FOLDER.mkdir(exist_ok=True)
    for name in stale:
        (FOLDER / name).write_text(made[name])
    for name in gone:
        (FOLDER / name).unlink()
    print(f"{len(stale)} written, {len(gone)} removed")
    return 0


if __name__ == "__main__":
    sys.exit(main())
