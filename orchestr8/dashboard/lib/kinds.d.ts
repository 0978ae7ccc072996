// Types for lib/kinds.js, which the master generates from api/kinds.py (see master/dashboard/files.py).

export interface Kind {
  kind: string;
  group: string;
  version: string;
  plural: string;
  namespaced: boolean;
}

/** The built-in kinds, by lower-case name. */
declare const KINDS: Record<string, Kind>;
export default KINDS;
