// Global types for the JSDoc annotations of the dashboard. This file is only used by `make check`.

/** A JSON object from the API. The server defines and validates its fields, so they are not repeated here. */
// biome-ignore lint/suspicious/noExplicitAny: the one untyped boundary, for JSON from the server
type ApiObject = Record<string, any>;

/** A permission: a verb on a built-in `kind`, on a `group` and `resource`, or on a non-resource `path`. */
interface Permission {
  verb: string;
  kind?: string;
  group?: string;
  resource?: string;
  subresource?: string;
  namespace?: string;
  name?: string;
  path?: string;
}

/** A table column. `text` (for filtering) and `sort` default to the text of the cell. */
interface Column {
  title: string;
  cell(row: ApiObject): unknown;
  text?(row: ApiObject): unknown;
  sort?(row: ApiObject): unknown;
  class?: string;
}

interface TableOptions {
  /** The accessible name of the table. */
  label: string;
  columns: Column[];
  /** Returns the identity of a row. The default is its UID. */
  key?(row: ApiObject): unknown;
  /** The content to show if there are no rows. */
  empty?: unknown;
  /** Whether to show a filter box. */
  filter?: boolean;
  /** On a phone, show each row in two lines, without labels and without the columns of class "secondary". */
  compact?: boolean;
}

/** One graph. `headline` and `words` summarize the values, and `hasBars` suits counts. */
interface GraphSeries {
  title: string;
  values: (number | null)[];
  format(value: number | null): string;
  headline: string;
  words: string;
  /** The top of the scale, unless a value exceeds it. */
  capacity?: number | null;
  tone?: string;
  hasBars?: boolean;
}

/** The pods whose logs are shown. Without `pod`, `workload` and `selector`, it is the whole namespace. */
interface LogTarget {
  namespace: string;
  pod?: string;
  workload?: string;
  selector?: string;
}

/** What goes back. `kind` is app, database, deployment, statefulset or daemonset. */
interface RewindTarget {
  namespace: string;
  kind: string;
  name: string;
}

/** `to` is a time, a restore point, revision/N, "previous" or backup/latest. `include` names shared parts. */
interface RewindRequest {
  to: string;
  data: boolean;
  include?: string[];
}

/** The label of the button that confirms. */
type RewindVerb = "Roll back" | "Rewind" | "Restore" | "Undo";

/** Controls at the top of the dialog. `read` returns their request, or "" while they are incomplete. */
interface RewindChoice {
  controls: unknown;
  read(): RewindRequest | "";
}

/** The object that frame/router.js passes to the default export of each module in pages/. */
interface Page {
  /** The URL's path segments after the page name. */
  parts: string[];
  query: URLSearchParams;
  /** The namespace selected in the header, or "" for all namespaces. */
  namespace: string;
  /** The namespaces that the user can work in. */
  namespaces: string[];
  user: string;
  /** Aborts when the user leaves the page. */
  signal: AbortSignal;
  /** Sets the heading and the breadcrumbs. */
  title(title: string, ...breadcrumbs: unknown[]): void;
  /** Shows the command line that is equivalent to the page. */
  command(text: string): void;
  /** Sets the buttons beside the heading. */
  actions(...buttons: unknown[]): void;
  /** Updates the URL's query without navigating. */
  setQuery(values: Record<string, unknown>): void;
  /** Calls `draw` with the problem report now and after each change. */
  problems(draw: (report: ApiObject) => unknown): Promise<void>;
  /** Calls `draw` with a list now and after each change. If `optional`, errors go to `draw` instead of the page. */
  live(
    path: string,
    draw: (items: ApiObject[], error?: Error) => unknown,
    options?: { optional?: boolean },
  ): Promise<void>;
  /** Calls `draw` with one object, or null if it does not exist, now and after each change. */
  liveObject(
    kind: string | ApiObject,
    namespace: string,
    name: string,
    draw: (object: ApiObject | null) => unknown,
  ): Promise<void>;
  /** Calls `read` now and then every `seconds`. While it fails, the page warns that it is out of date. */
  every(seconds: number, read: () => unknown): Promise<void>;
}
