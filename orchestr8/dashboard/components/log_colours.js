// Converts ANSI colour codes in a log line to 16 CSS classes. All other escape sequences are shown as text.

import { h } from "../lib/ui.js";

// biome-ignore lint/suspicious/noControlCharactersInRegex: colour codes start with ESC
const CODE = /\x1b\[([0-9;]*)m/;

/** Returns strings and spans. Backgrounds and styles are dropped, so that every line stays readable. */
export function coloured(line) {
  let colour = null;
  return line.split(CODE).map((part, index) => {
    if (index % 2) colour = colourAfter(colour, part.split(";").map(Number));
    else if (part) return colour === null ? part : h("span", { class: `ansi-${colour}` }, part);
    return null;
  });
}

function colourAfter(colour, codes) {
  while (codes.length) {
    const code = codes.shift();
    if (code === 0 || code === 39) colour = null;
    else if (code >= 30 && code <= 37) colour = code - 30;
    else if (code >= 90 && code <= 97) colour = code - 90 + 8;
    else if (code === 38 || code === 48) {
      const given = codes.shift() === 5 ? paletteColour(codes.shift() ?? 7) : nearest(codes.splice(0, 3));
      if (code === 38) colour = given;
    }
  }
  return colour;
}

/** Maps one of xterm's 256 colours (16 named colours, a 6 x 6 x 6 cube, and greys) to a named colour. */
function paletteColour(number) {
  if (number < 16) return number;
  return number > 231 ? 8 : nearest([36, 6, 1].map((size) => Math.floor((number - 16) / size) % 6));
}

/** Returns the nearest named colour, whose number has one bit each for red, green and blue. */
function nearest(channels) {
  const half = Math.max(...channels) / 2;
  return channels.reduce((number, channel, bit) => (channel > half ? number | (1 << bit) : number), 0);
}
