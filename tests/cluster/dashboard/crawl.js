// Runs in the page before the dashboard, for crawl.py. It records refusals, and keeps writes from changing the cluster.

(() => {
  const QUERIES = /reviews$|^\/ui\/|^\/orchestr8\/v1\/(session|whatif|deploy-plan)/;
  const WITH_DRY_RUN = /^\/apis?\/|^\/orchestr8\/v1\/(edit|grants)/;
  const MESSAGES = ".notice, [role=alert], .toast, .field-error";
  const RAW =
    /is forbidden|cannot \w+ (resource|path) "|" not found|" already exists|Invalid value:|Required value|RFC 1123|cannot be fulfilled/;
  const REFUSAL = /do not have (the )?permission|role does not include|need administrator permissions/;
  const SCRIPT_ERROR = /\[object \w+\]|\bundefined\b|\bNaN\b|Cannot read properties|is not a function/;
  const QUIET_MS = 40;
  const PATIENCE_MS = 10_000;
  const { fetch } = window;
  const refused = [];
  const pressed = new Set();
  let [pending, activeAt, isDestructive, opener] = [0, 0, false, ""];

  function isHeldBack({ pathname }) {
    if (crawl.scope === "nothing") return false;
    return isDestructive || (crawl.scope === "cluster" && !pathname.split("/").includes(crawl.namespace));
  }

  window.fetch = async (address, options = {}) => {
    const url = new URL(address, location.href);
    const { method = "GET" } = options;
    if (method !== "GET" && !QUERIES.test(url.pathname) && !url.searchParams.has("dryRun")) {
      if (WITH_DRY_RUN.test(url.pathname)) {
        // A dry run is authorized and admitted like the real request. A DELETE has its options in its body.
        url.searchParams.set("dryRun", "All");
        if (method === "DELETE" && options.body) {
          options = { ...options, body: JSON.stringify({ ...JSON.parse(options.body), dryRun: ["All"] }) };
        }
      } else if (isHeldBack(url)) {
        return Response.json({ message: "The test does not send this request." }, { status: 400 });
      }
    }
    pending++;
    try {
      const response = await fetch(url, options);
      if (response.status === 403) refused.push(`403 for ${method} ${url.pathname}${url.search}`);
      return response;
    } finally {
      [pending, activeAt] = [pending - 1, performance.now()];
    }
  };

  const all = (selector, root = document) => [...root.querySelectorAll(selector)].filter((e) => e.checkVisibility());
  const topDialog = () => all("dialog[open]").at(-1);
  const isEnabled = (control) => !control.disabled && control.ariaDisabled !== "true";

  /** Returns the words of an element without commands, logs, YAML and other text that the cluster only relays. */
  function ownText(element) {
    const walker = document.createTreeWalker(element, NodeFilter.SHOW_TEXT);
    const words = [];
    while (walker.nextNode()) {
      const parent = walker.currentNode.parentElement;
      if (!parent.closest("code, pre, textarea") && parent.checkVisibility()) words.push(walker.currentNode.data);
    }
    return words.join(" ").replace(/\s+/g, " ");
  }

  /** Names a control so that the same button in every row, and every header of a table, has the same name. */
  function nameOf(control) {
    const label = control.ariaLabel ?? control.labels?.[0]?.textContent ?? control.textContent;
    const table = control.closest("table")?.ariaLabel ?? "";
    if (control.closest("th")) return `a header of ${table}`;
    return `${table} ${control.matches("summary") && control.closest("li") ? "summary" : label.replace(/\S*[\d-]\S*/g, "N").slice(0, 40)}`.trim();
  }

  window.crawl = {
    /** Resolves to whether the page has drawn, and has had no request in flight for a moment. */
    async settle() {
      const startedAt = performance.now();
      activeAt = startedAt;
      while (performance.now() - startedAt < PATIENCE_MS) {
        await new Promise((done) => setTimeout(done, QUIET_MS / 2));
        const isDrawn = document.querySelector("main h1") && !document.querySelector("[role=tabpanel]:empty");
        if (isDrawn && !pending && performance.now() - activeAt > QUIET_MS) return true;
      }
      return false;
    },

    faults() {
      const messages = all(MESSAGES).map(ownText);
      const text = ownText(document.body);
      const around = (pattern) => new RegExp(`.{0,80}(${pattern.source}).{0,80}`, "s").exec(text)[0];
      document.querySelector("#said").replaceChildren();
      return [
        ...refused.splice(0),
        ...messages.filter((each) => RAW.test(each)).map((each) => `raw error: ${each}`),
        ...(REFUSAL.test(text) ? [`refusal: ${around(REFUSAL)}`] : []),
        ...(SCRIPT_ERROR.test(text) ? [`script error: ${around(SCRIPT_ERROR)}`] : []),
      ];
    },

    links: () => [...all("a[href^='#/']"), ...document.querySelectorAll("#menu a")].map((e) => e.getAttribute("href")),

    /**
     * Presses the next control of a view, and returns its name, or null if none is left. An open dialog comes first,
     * with its primary button last, and is then closed. Tabs come last, so that each is finished before the next.
     */
    pressNext(view) {
      const dialog = topDialog();
      const root = dialog ?? document.querySelector("main");
      const place = dialog ? `dialog ${opener}` : "";
      const keyOf = (control) => {
        const tab = control.closest("[role=tabpanel]")?.getAttribute("aria-labelledby");
        return [view, place, tab && document.getElementById(tab).textContent, nameOf(control)].join(" ");
      };
      const selector = dialog ? "button, summary" : "button, summary, select, input[type=checkbox], input[type=radio]";
      const rank = (control) => Number(control.matches(dialog ? ".primary, .danger" : "[role=tab]"));
      const [control] = all(selector, root)
        .filter((each) => isEnabled(each) && !pressed.has(keyOf(each)))
        .filter((each) => !(dialog && /^(Cancel|Close)$/.test(each.textContent)))
        .sort((one, other) => rank(one) - rank(other));
      if (!control) {
        dialog?.close();
        return dialog ? `${place}: close` : null;
      }
      if (!dialog) opener = nameOf(control);
      pressed.add(keyOf(control));
      isDestructive = control.matches(".danger") || (Boolean(dialog) && isDestructive);
      const name = place ? `${place}: ${nameOf(control)}` : nameOf(control);
      if (control.matches("select")) {
        control.selectedIndex = (control.selectedIndex + 1) % control.length;
        for (const type of ["input", "change"]) control.dispatchEvent(new Event(type, { bubbles: true }));
      } else control.click();
      return name;
    },
  };
})();
