"""Formats the results of compare.py as Markdown tables and as an SVG chart."""

from statistics import median

SYSTEMS = ["Gamekeeper", "ZooKeeper"]
COLOURS = {"Gamekeeper": "#1f6f54", "ZooKeeper": "#b4bcc5"}
TITLES = {3: "Three servers", 1: "One server"}


def format_summary(results):
    """Returns the README's table: the throughput of three servers."""
    lines = [format_throughput(row) for row in select(results, 3)]
    return format_table([f"{TITLES[3]}, requests/s", *SYSTEMS, "Ratio"], lines)


def format_tables(results):
    parts = [results["conditions"] + "\n"]
    for size, title in TITLES.items():
        header = [title, *(f"{s}, requests/s" for s in SYSTEMS), "Ratio", "Range", *(f"{s}, p50 / p99 in ms" for s in SYSTEMS)]
        lines = [
            [*format_throughput(row), format_range(row), *(format_latency(row[system]) for system in SYSTEMS)]
            for row in select(results, size)
        ]
        parts.append(format_table(header, lines))
    return "\n".join(parts)


def format_chart(results):
    """Returns a bar chart of the summary, in which every ZooKeeper bar has the same length."""
    rows = select(results, 3)
    width, left, top, row_height, longest_bar = 760, 180, 56, 46, 430
    height = top + row_height * len(rows) + 6
    unit = longest_bar / max(1, *map(ratio, rows))
    title = f"{TITLES[3]}: throughput relative to ZooKeeper"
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

    for index, system in enumerate(SYSTEMS):
        add_bar(width - 225 + 115 * index, 20, 15, system, system)
    for index, row in enumerate(rows):
        y = top + row_height * index
        workload, gamekeeper, zookeeper, times = format_throughput(row)
        parts.append(f'<text x="20" y="{y + 20}">{workload}</text>')
        add_bar(left, y, unit * ratio(row), "Gamekeeper", f'{gamekeeper}/s <tspan font-weight="bold">({times})</tspan>')
        add_bar(left, y + 17, unit, "ZooKeeper", f"{zookeeper}/s")
    return "\n".join([*parts, "</svg>\n"])


def select(results, size):
    return [row for row in results["rows"] if row["servers"] == size]


def median_of(rounds, key):
    return median(measurement[key] for measurement in rounds)


def ratio(row):
    return median_of(row["Gamekeeper"], "per_second") / median_of(row["ZooKeeper"], "per_second")


def format_throughput(row):
    rates = [format_number(median_of(row[system], "per_second"), digits=3) for system in SYSTEMS]
    return [row["workload"], *rates, f"{ratio(row):.1f}×"]


def format_range(row):
    ratios = [ours["per_second"] / theirs["per_second"] for ours, theirs in zip(row["Gamekeeper"], row["ZooKeeper"])]
    return f"{min(ratios):.1f}–{max(ratios):.1f}"


def format_latency(rounds):
    return " / ".join(format_number(median_of(rounds, key) / 1000, digits=2) for key in ["p50_us", "p99_us"])


def format_number(value, digits):
    """Rounds to significant digits, without an exponent."""
    rounded = float(f"{value:.{digits}g}")
    return f"{rounded:,.12g}"


def format_table(header, lines):
    alignment = ["---"] + ["--:"] * (len(header) - 1)
    return "".join(f"| {' | '.join(cells)} |\n" for cells in [header, alignment, *lines])
