// Sortable, filterable tables that render only the visible rows of a long list.

import { fill, h } from "./dom.js";

const ROWS_DRAWN = 200;
const CELLS_DRAWN = 500; // a cell has about two elements, and a page should have at most 1,500
const SPARE_ROWS = 8;
const SHORT_TEXT = 22; // longer cells may break within a word, so that they cannot widen the table
const order = new Intl.Collator("en", { numeric: true });

/**
 * Returns an element whose `show(rows)` renders the rows. A row that is the same object as before is not re-rendered. A
 * column is {title, cell(row), text(row), sort(row), class}; `text` and `sort` default to the cell's text.
 * @param {TableOptions} options
 */
export function table({
  label,
  columns,
  key = (row) => row.metadata?.uid,
  empty = "Nothing here.",
  filter = true,
  compact,
}) {
  let rows = [];
  let isLoading = true;
  let shown = [];
  let drawn = new Map();
  /** @type {number | null} */
  let sortedBy = null;
  let direction = 1;
  let rowHeight = 41;
  const texts = new WeakMap();
  const textsOf = (row) => {
    if (!texts.has(row))
      texts.set(
        row,
        columns.map((column) => textOf(column, row)),
      );
    return texts.get(row);
  };

  const search = h("input", {
    type: "search",
    placeholder: "Filter",
    "aria-label": `Filter ${label}`,
    oninput: select,
  });
  const count = h("span", { class: "muted" });
  const headers = columns.map((column, index) => {
    const onclick = () => {
      [direction, sortedBy] = [sortedBy === index ? -direction : 1, index];
      for (const header of headers) header.ariaSort = null;
      headers[index].ariaSort = direction > 0 ? "ascending" : "descending";
      select();
    };
    const title = column.title
      ? h("button", { type: "button", onclick }, column.title)
      : h("span", { class: "sr-only" }, "Actions");
    return h("th", { scope: "col", class: column.class }, title);
  });
  const body = h("tbody");
  const grid = h("table", { "aria-label": label }, h("thead", h("tr", { "aria-rowindex": 1 }, headers)), body);
  const scroller = h("div", { class: "scroller", onscroll: () => isLong() && draw(), onkeydown: jump }, grid);
  const nothing = h("p", { class: "empty" });
  const toolbar = h("div", { class: "toolbar" }, search, count);
  const root = h("div", { class: compact ? "table compact" : "table" }, filter && toolbar, scroller, nothing);
  const [above, below] = [0, 1].map(() => h("tr", { class: "spacer", "aria-hidden": "true" }));
  new ResizeObserver(() => isLong() && requestAnimationFrame(draw)).observe(scroller);

  function isLong() {
    return shown.length > Math.min(ROWS_DRAWN, CELLS_DRAWN / columns.length);
  }

  function select() {
    const words = search.value.toLowerCase().split(/\s+/).filter(Boolean);
    shown = rows.filter((row) => words.every((word) => textsOf(row).join(" ").toLowerCase().includes(word)));
    if (sortedBy !== null) {
      const index = sortedBy;
      const value = columns[index].sort ?? ((row) => textsOf(row)[index]);
      shown.sort((one, other) => direction * compare(value(one), value(other)));
    }
    fill(count, words.length ? `${shown.length} of ${rows.length}` : `${rows.length} in total`);
    fill(nothing, !shown.length && (rows.length ? "Nothing matches the filter." : isLoading ? "Loading…" : empty));
    [toolbar.hidden, scroller.hidden, nothing.hidden] = [!rows.length && !words.length, !shown.length, !!shown.length];
    grid.ariaRowCount = String(shown.length + 1);
    scroller.classList.toggle("long", isLong());
    if (isLong()) scroller.tabIndex = 0;
    else scroller.removeAttribute("tabindex");
    draw();
  }

  // The browser's smooth scrolling would stop short if row heights changed on the way.
  function jump(event) {
    if (!isLong() || !["Home", "End"].includes(event.key) || event.target.matches("input, select, textarea")) return;
    event.preventDefault();
    scroller.scrollTop = event.key === "End" ? scroller.scrollHeight : 0;
    draw();
  }

  /** Renders the rows. If their height differs from the estimate, as with cards, the same rows stay in view. */
  function draw() {
    if (!isLong()) return drawRows();
    const { scrollTop, scrollHeight, clientHeight } = scroller;
    const isAtEnd = scrollTop > 0 && scrollTop + clientHeight >= scrollHeight - 1;
    drawRows();
    const measured = (below.getBoundingClientRect().top - above.getBoundingClientRect().bottom) / drawn.size;
    if (!measured || Math.abs(measured - rowHeight) <= 2) return;
    const rowsAbove = scrollTop / rowHeight;
    rowHeight = measured;
    drawRows(); // resize the spacers first, or it cannot scroll far enough
    scroller.scrollTop = isAtEnd ? scroller.scrollHeight : rowsAbove * rowHeight;
    drawRows();
  }

  function drawRows() {
    let [first, end] = [0, shown.length];
    if (isLong()) {
      const size = Math.ceil(innerHeight / rowHeight) + 2 * SPARE_ROWS;
      first = Math.max(0, Math.min(shown.length - size, Math.floor(scroller.scrollTop / rowHeight) - SPARE_ROWS));
      end = Math.min(shown.length, first + size);
    }
    const before = drawn;
    drawn = new Map();
    const lines = shown.slice(first, end).map((row, index) => {
      const id = key(row) === undefined || drawn.has(key(row)) ? Symbol() : key(row);
      const { line, row: old } = before.get(id) ?? { line: h("tr") };
      if (old !== row)
        fill(
          line,
          columns.map((each) => cellOf(each, row)),
        );
      if (isLong()) for (const cell of line.querySelectorAll(".long-text")) cell.title ||= cell.textContent;
      line.ariaRowIndex = first + index + 2;
      drawn.set(id, { line, row });
      return line;
    });
    above.style.height = `${first * rowHeight}px`;
    below.style.height = `${(shown.length - end) * rowHeight}px`;
    fill(body, isLong() ? [above, lines, below] : lines);
  }

  /** @param {ApiObject[]} given */
  const show = (given) => {
    rows = given;
    isLoading = false;
    select();
  };
  select();
  return Object.assign(root, { show });
}

function cellOf(column, row) {
  const content = h("div", column.cell(row));
  if (column.title && content.textContent.length > SHORT_TEXT) content.className = "long-text";
  return h("td", { class: column.class, "data-label": column.title }, content);
}

function textOf(column, row) {
  if (!column.title) return "";
  return String((column.text ? column.text(row) : h("div", column.cell(row)).textContent) ?? "");
}

function compare(one, other) {
  return typeof one === "number" && typeof other === "number" ? one - other : order.compare(one ?? "", other ?? "");
}
