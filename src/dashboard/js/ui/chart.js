// Time series, as line charts.

import { h, render } from "../core/dom.js";
import { clock, decimal } from "../core/format.js";

/**
 * @typedef {object} Series
 * @property {string} name
 * @property {[number, number | null][]} points Times with their values, oldest first; null is a gap.
 * @property {number} [style] The colour and dashes, from 1 to 4; by default the position in the chart.
 */
/**
 * @typedef {object} Chart
 * @property {string} label
 * @property {Series[]} series
 * @property {(value: number) => string} [format]
 * @property {number} [max] The least value for the top of the axis.
 * @property {boolean} [binary] Puts the grid lines at round numbers of bytes.
 * @property {number} [height]
 */

const MARGIN = { top: 8, right: 4, bottom: 20, left: 58 };

/**
 * Rounds up to a number whose half is also round.
 * @param {number} value
 * @param {boolean} [binary]
 */
function axisTop(value, binary) {
  if (value <= 0) return binary ? 1024 : 1;
  if (binary) return 2 ** Math.ceil(Math.log2(value));
  const magnitude = 10 ** Math.floor(Math.log10(value));
  return magnitude * ([1, 2, 3, 4, 6, 8].find((step) => step * magnitude >= value) ?? 10);
}

/**
 * Returns the outline and the area below it as SVG paths.
 * @param {([number, number] | null)[]} points
 * @param {number} baseline
 */
function shapes(points, baseline) {
  /** @type {[number, number][][]} */
  const runs = [[]];
  for (const point of points) {
    if (point) runs[runs.length - 1].push(point);
    else runs.push([]);
  }
  const drawn = runs.filter((run) => run.length);
  const lines = drawn.map((run) => `M${run.map(([x, y]) => `${x.toFixed(1)} ${y.toFixed(1)}`).join("L")}h0`);
  const areas = drawn.map((run, index) => `${lines[index]}V${baseline}H${run[0][0].toFixed(1)}z`);
  return [h("path.area", { d: areas.join("") }), h("path.line", { d: lines.join("") })];
}

/** @param {Series} series */
function valuesOf(series) {
  return series.points.flatMap(([, value]) => value ?? []);
}

/**
 * @param {Chart} chart
 * @param {(value: number) => string} format
 */
function describe({ label, series }, format) {
  const parts = series.map((line) => {
    const values = valuesOf(line);
    if (!values.length) return `${line.name}: no data`;
    return `${line.name}: latest ${format(values[values.length - 1])}, highest ${format(Math.max(...values))}`;
  });
  return `${label}. ${parts.join("; ")}. The arrow keys read earlier values.`;
}

/** Draws at its real width, so that text is not scaled. The pointer and the arrow keys select a time. */
class LineChart extends HTMLElement {
  /** @type {Chart} */
  #chart = { label: "", series: [] };
  /** @type {number[]} */
  #times = [];
  /** @type {number | null} */
  #selected = null;
  #width = 0;
  #observer = new ResizeObserver(([entry]) => {
    this.#width = entry.contentRect.width;
    this.#draw();
  });

  /** @param {Chart} chart */
  set chart(chart) {
    this.#chart = chart;
    this.#times = [...new Set(chart.series.flatMap(({ points }) => points.map(([time]) => time)))].sort((a, b) => a - b);
    this.#draw();
  }

  connectedCallback() {
    this.#observer.observe(this);
  }

  disconnectedCallback() {
    this.#observer.disconnect();
  }

  /** @param {number} time */
  #x(time) {
    const [first, last] = [this.#times[0], this.#times[this.#times.length - 1]];
    const share = last > first ? (time - first) / (last - first) : 1;
    return MARGIN.left + share * (this.#width - MARGIN.left - MARGIN.right);
  }

  /** @param {number | null | undefined} time */
  #select(time) {
    this.#selected = time ?? null;
    this.#draw();
  }

  /** @param {PointerEvent} event */
  #point(event) {
    const x = event.clientX - this.getBoundingClientRect().left;
    const distance = (/** @type {number} */ time) => Math.abs(this.#x(time) - x);
    this.#select(this.#times.toSorted((a, b) => distance(a) - distance(b))[0]);
  }

  /** @param {KeyboardEvent} event */
  #step(event) {
    const last = this.#times.length - 1;
    const now = this.#selected === null ? last : this.#times.indexOf(this.#selected);
    const index = { ArrowLeft: now - 1, ArrowRight: now + 1, Home: 0, End: last }[event.key];
    if (index === undefined) return;
    event.preventDefault();
    this.#select(this.#times[Math.max(0, Math.min(last, index))]);
  }

  #draw() {
    const { series, format = decimal, height = 132 } = this.#chart;
    const time = this.#selected;
    const legend = series.map((line, index) => {
      const value = (time === null ? line.points.at(-1) : line.points.find(([at]) => at === time))?.[1] ?? null;
      return h(
        "span.key",
        { class: `series-${line.style ?? index + 1}` },
        line.name,
        h("b", value === null ? "–" : format(value)),
      );
    });
    const plot = {
      height,
      width: "100%",
      role: "img",
      tabindex: 0,
      "aria-label": describe(this.#chart, format),
      onpointermove: (/** @type {PointerEvent} */ event) => this.#point(event),
      onkeydown: (/** @type {KeyboardEvent} */ event) => this.#step(event),
      onpointerleave: () => this.#select(null),
      onblur: () => this.#select(null),
    };
    render(this, [
      h("div.legend", { "aria-live": time === null ? "off" : "polite" }, legend, time !== null && h("time", clock(time))),
      h("svg", plot, this.#width > 0 && this.#plot(height, format)),
    ]);
  }

  /**
   * @param {number} height
   * @param {(value: number) => string} format
   */
  #plot(height, format) {
    const { series, max = 0, binary } = this.#chart;
    const values = series.flatMap(valuesOf);
    if (!values.length) return h("text", { x: "50%", y: "50%", "text-anchor": "middle" }, "No data yet");
    const top = axisTop(Math.max(max, ...values), binary);
    const baseline = height - MARGIN.bottom;
    const y = (/** @type {number} */ value) => baseline - (value / top) * (baseline - MARGIN.top);
    const [first, last] = [this.#times[0], this.#times[this.#times.length - 1]];
    const selected = this.#selected;
    return [
      [0, top / 2, top].map((value) => [
        h("path.rule", { d: `M${MARGIN.left} ${Math.round(y(value)) + 0.5}H${this.#width}` }),
        h("text", { x: MARGIN.left - 8, y: y(value) + 4, "text-anchor": "end" }, value ? format(value) : "0"),
      ]),
      last > first && h("text", { x: MARGIN.left, y: height - 3 }, clock(first)),
      h("text", { x: this.#width, y: height - 3, "text-anchor": "end" }, clock(last)),
      series.map(({ points, style }, index) => {
        const marked = points.find(([time]) => time === selected)?.[1] ?? null;
        return h(
          "g",
          { class: `series-${style ?? index + 1}` },
          shapes(
            points.map(([time, value]) => (value === null ? null : [this.#x(time), y(value)])),
            baseline,
          ),
          selected !== null && marked !== null && h("circle", { cx: this.#x(selected), cy: y(marked), r: 3 }),
        );
      }),
      selected !== null && selected >= first && h("path.cursor", { d: `M${this.#x(selected)} ${MARGIN.top}V${baseline}` }),
    ];
  }
}

customElements.define("line-chart", LineChart);

/**
 * Returns a function that makes a series from samples, with a gap wherever two are more than `maxStep` milliseconds apart.
 * @template {{at: number}} Sample
 * @param {Sample[]} samples
 * @param {number} maxStep
 * @returns {(name: string, read: (sample: Sample) => number | null) => Series}
 */
export function seriesOf(samples, maxStep) {
  return (name, read) => {
    /** @type {Series["points"]} */
    const points = [];
    for (const sample of samples) {
      const previous = points.at(-1)?.[0] ?? sample.at;
      if (sample.at - previous > maxStep) points.push([previous + maxStep, null]);
      points.push([sample.at, read(sample)]);
    }
    return { name, points };
  };
}

/** @param {Chart} chart */
export function lineChart(chart) {
  return h("line-chart", { ".chart": chart });
}
