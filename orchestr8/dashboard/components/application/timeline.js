// An application's timeline and its Rewind dialog, with the same requests as `orchestr8 rollback app/NAME --at`.

import { action, announce, api, command, dialog, field, fill, h, notice, section, table } from "../../lib/ui.js";
import { named, redrawPage, textColumn } from "../object_parts.js";
import { followOperation, TIME } from "../volume_actions.js";

const address = ({ metadata }) =>
  `/orchestr8/v1/rewind/${[metadata.namespace, metadata.name].map(encodeURIComponent).join("/")}`;
const format = (time) => TIME.format(new Date(time));

export async function timelineTab(app) {
  const { entries, warnings } = await api.get(address(app));
  const need = { verb: "patch", kind: "Deployment", namespace: app.metadata.namespace };
  const button = ({ type, to }) =>
    action(type === "restore point" ? "Rewind to here" : "Rewind to before", { need, run: () => rewind(app, to) });
  const list = table({
    label: "Timeline",
    key: ({ time, text }) => time + text,
    empty: "Nothing has changed in the last seven days.",
    columns: [
      { title: "Time", cell: ({ time }) => format(time), sort: ({ time }) => time },
      textColumn("Type", ({ type }) => type),
      textColumn("What", ({ text }) => text),
      textColumn("Author", ({ author }) => author),
      { title: "", cell: button },
    ],
  });
  list.show(entries);
  const time = h("input", { type: "datetime-local", step: 1, required: true });
  const run = () => time.reportValidity() && rewind(app, new Date(time.value).toISOString());
  return [
    warnings.map((each) => notice("warn", each)),
    section("Any second", field("Time in your zone", time), h("div", action("Preview rewind", { need, run }))),
    section("Releases, changes and restore points", list),
  ];
}

async function rewind(app, to) {
  const { name } = app.metadata;
  const plan = await api.get(`${address(app)}?to=${encodeURIComponent(to)}`);
  const sentences = [
    ...plan.changes,
    ...plan.data.map(
      ({ claim, origin, at }) =>
        `Claim ${claim} is restored from ${origin}. Its writes since ${format(at)} are set aside.`,
    ),
    ...(plan.remarks ?? []),
    `Requests are held for up to a minute while these restart: ${plan.restarted.join(", ") || "none"}.`,
    plan.pausesBranch && "Pushes are not released until you sync the source.",
  ];
  const progress = h("div");
  const report = (text) => fill(progress, notice("busy", `Rewinding: ${text}. It continues if you close this.`));
  const run = () =>
    followOperation(address(app), { body: { to, token: plan.token }, report }).finally(() => fill(progress));
  const body = [
    sentences.filter(Boolean).map((each) => h("p", each)),
    plan.warnings.map((each) => notice("warn", each)),
    command(`orchestr8 rollback ${named(app)} ${to.startsWith("rewind-") ? "--to-point" : "--at"} ${to}`),
    progress,
  ];
  const title = `Rewind ${name} to ${format(plan.at)}`;
  if (!(await dialog({ title, body, submit: "Rewind", danger: true, wide: true, run }))) return;
  const outcome = plan.isPartial ? `went back only in part. ${plan.remarks.join(" ")}` : "was rewound.";
  announce(`${name} ${outcome} You can undo that in its timeline.`);
  redrawPage();
}
