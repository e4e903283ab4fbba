"""Formats the results of compare.py as Markdown tables and as an SVG chart."""

from statistics import median

COLOURS = {"Gamekeeper": "#1f6f54", "ZooKeeper": "#b4bcc5", "Baseline": "#b4bcc5"}
CPU_TIMES = {"cpu_us": "total", "busiest_thread_us": "busiest thread"}
TITLES = {3: "Three servers", 1: "One server"}


def format_tables(results):
    parts = [results["conditions"] + "\n"]
    for size, title in TITLES.items():
        if rows := select(results, size):
            parts += [format_throughput_table(title, rows), format_cpu_table(title, rows)]
    large_tree = results["large_tree"]
    if large_tree["rows"]:
        parts.append(large_tree["conditions"] + "\n")
    for size, title in TITLES.items():
        if rows := select(large_tree, size):
            parts.append(format_large_tree_table(title, rows))
    return "\n".join(parts)


def format_throughput_table(title, rows):
    names = systems(rows[0])
    header = [
        title,
        *(f"{system}, requests/s" for system in names),
        "Ratio",
        "Range",
        *(f"{system}, p50 / p99 in ms" for system in names),
    ]
    lines = [
        [*format_throughput(row), format_range(row), *(format_latency(row[system]) for system in names)] for row in rows
    ]
    return format_table(header, lines)


def format_cpu_table(title, rows):
    columns = [(system, key) for key in CPU_TIMES for system in systems(rows[0])]
    header = [f"{title}, CPU time per request in µs", *(f"{system}, {CPU_TIMES[key]}" for system, key in columns)]
    lines = [
        [format_workload(row), *(format_number(median_of(row[system], key), digits=3) for system, key in columns)]
        for row in rows
    ]
    return format_table(header, lines)


def format_large_tree_table(title, rows):
    columns = [format_large_tree_column(row) for row in rows]
    lines = [[label, *(column[label] for column in columns)] for label in columns[0]]
    return format_table([f"{title}, large tree", *(row["system"] for row in rows)], lines)


def format_large_tree_column(row):
    """Returns the cells of one system, by their labels."""
    cells = {
        "Latency, p50 / p99 / p99.9 in ms": format_latency([row], ["p50_us", "p99_us", "p999_us"]),
        "Send lag, p50 / p99 in ms": format_latency([row], ["send_lag_p50_us", "send_lag_p99_us"]),
        "Achieved requests/s": format_number(row["per_second"], digits=3),
        "`snapCount`": f"{row['snap_count']:,}",
        "Complete snapshots per server": format_span(row["snapshots"]),
        "Resident memory per server in MiB": format_span(row["resident_mib"]),
    }
    if "failover_seconds" in row:
        cells["First write after the leader is killed, in s"] = format_number(row["failover_seconds"], digits=2)
    cells["First write after a full restart, in s"] = format_number(row["restart_seconds"], digits=2)
    return cells


def format_span(values):
    low, high = format_number(min(values), digits=3), format_number(max(values), digits=3)
    return low if low == high else f"{low}–{high}"


def format_chart(results):
    """Returns a bar chart of the first table, in which every bar of the rival has the same length."""
    first = max(results["rows"], key=lambda row: row["servers"])
    rows, rival = select(results, first["servers"]), systems(first)[1]
    width, left, top, row_height, longest_bar = 760, 220, 56, 46, 390
    height = top + row_height * len(rows) + 6
    unit = longest_bar / max(1, *map(ratio, rows))
    title = f"{TITLES[first['servers']]}: throughput relative to {rival}"
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" viewBox="0 0 {width} {height}"'
        ' role="img" font-family="Helvetica, Arial, sans-serif" font-size="13" fill="#1f2328">',
        f"<title>{title}</title>",
        # An opaque background keeps the text readable on a dark page.
        f'<rect width="{width}" height="{height}" rx="6" fill="#fff"/>',
        f'<text x="20" y="32" font-size="15" font-weight="bold">{title}</text>',
    ]

    def add_bar(x, y, length, system, label):
        parts.append(f'<rect x="{x}" y="{y}" width="{length:.0f}" height="15" fill="{COLOURS[system]}"/>')
        parts.append(f'<text x="{x + length + 6:.0f}" y="{y + 12}">{label}</text>')

    for index, system in enumerate(systems(first)):
        add_bar(width - 225 + 115 * index, 20, 15, system, system)
    for index, row in enumerate(rows):
        y = top + row_height * index
        workload, gamekeeper, other, times = format_throughput(row)
        parts.append(f'<text x="20" y="{y + 20}">{workload}</text>')
        add_bar(left, y, unit * ratio(row), "Gamekeeper", f'{gamekeeper}/s <tspan font-weight="bold">({times})</tspan>')
        add_bar(left, y + 17, unit, rival, f"{other}/s")
    return "\n".join([*parts, "</svg>\n"])


def systems(row):
    """Returns the names of the two systems, Gamekeeper first."""
    return [system for system in COLOURS if system in row]


def select(results, size):
    return [row for row in results["rows"] if row["servers"] == size]


def median_of(rounds, key):
    return median(measurement[key] for measurement in rounds)


def ratio(row):
    ours, theirs = (median_of(row[system], "per_second") for system in systems(row))
    return ours / theirs


def format_throughput(row):
    rates = [format_number(median_of(row[system], "per_second"), digits=3) for system in systems(row)]
    return [format_workload(row), *rates, f"{ratio(row):.2f}×"]


def format_workload(row):
    if row["servers"] > 1:
        return row["workload"].replace("slow disk", "slow disk on a follower")
    return row["workload"]


def format_range(row):
    ratios = [ours["per_second"] / theirs["per_second"] for ours, theirs in zip(*map(row.get, systems(row)))]
    return f"{min(ratios):.2f}–{max(ratios):.2f}"


def format_latency(rounds, keys=("p50_us", "p99_us")):
    return " / ".join(format_number(median_of(rounds, key) / 1000, digits=2) for key in keys)


def format_number(value, digits):
    """Rounds to significant digits, without an exponent."""
    rounded = float(f"{value:.{digits}g}")
    return f"{rounded:,.12g}"


def format_table(header, lines):
    alignment = ["---"] + ["--:"] * (len(header) - 1)
    return "".join(f"| {' | '.join(cells)} |\n" for cells in [header, alignment, *lines])
