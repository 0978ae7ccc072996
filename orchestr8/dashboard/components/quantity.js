// Parses Kubernetes quantities, as api/machinery/quantity.py does.

const DECIMAL = { n: 1e-9, u: 1e-6, m: 1e-3, "": 1, k: 1e3, M: 1e6, G: 1e9, T: 1e12, P: 1e15, E: 1e18 };

/** Returns the value of a quantity such as "250m", "2Gi" or "1e3", or undefined if it is missing. */
export function quantity(text) {
  const [, number, suffix] = String(text).match(/^([+-]?[\d.]+(?:[eE][+-]?\d+)?)([a-zA-Z]*)$/) ?? [];
  return number && Number(number) * (DECIMAL[suffix] ?? 1024 ** ("KMGTPE".indexOf(suffix[0]) + 1));
}
