// Deploys a new agent from a spec.

import { exampleName, session } from "../../api/session.js";
import { h } from "../../core/dom.js";
import { href, navigate, objectHref } from "../../core/router.js";
import { pageHeader } from "../../ui/layout.js";
import { reasonText } from "../../ui/text.js";
import { pretty } from "../content/json.js";
import { specForm } from "./spec/form.js";

/** @returns {Record<string, string>} */
const examples = () => ({
  Service: pretty({
    name: exampleName("clock"),
    command: "sh",
    args: ["-c", "while sleep 1; do date; done"],
    replicas: 2,
    env: { TZ: "UTC" },
    labels: { team: "demo" },
    resources: { cpu_millis: 100, memory_bytes: 64 * 1024 * 1024 },
  }),
  Job: pretty({
    name: exampleName("report"),
    kind: "job",
    command: "uname",
    args: ["-a"],
    restart: "never",
    timeout_seconds: 600,
  }),
  Image: pretty({
    name: exampleName("files"),
    image: "python:3-slim",
    command: "python3",
    args: ["-m", "http.server", "8080"],
    ports: [8080],
  }),
});

/** @type {import("./spec/form.js").SpecForm["action"]} */
function deploy(request, name) {
  return {
    label: "Deploy",
    title: `Deploy ${name}`,
    command: () => ["agent", "deploy", "-f", `${name}.json`],
    request: () => request,
    done() {
      draft.text = examples().Service;
      navigate(objectHref("agent", name));
      return `Deployed ${name}`;
    },
  };
}

/** The draft survives a visit to another view, for example to look up the name of a secret. */
const draft = { text: "", tokenId: "" };

/** The choice of an example, which is offered until the user has typed something that it would overwrite. */
function exampleSelect() {
  const chosen = Object.keys(examples()).find((name) => examples()[name] === draft.text);
  const onchange = (/** @type {any} */ event) => {
    draft.text = examples()[event.target.value];
  };
  const options = Object.keys(examples()).map((name) => h("option", { value: name }, `Example: ${name.toLowerCase()}`));
  return chosen && h("select.input", { "aria-label": "Example", value: chosen, onchange }, options);
}

/** @type {import("../../core/page.js").View} */
export default function deployView() {
  const tokenId = session.identity?.token_id;
  if (draft.tokenId !== tokenId) Object.assign(draft, { text: examples().Service, tokenId });
  const form = specForm();
  const subtitle = reasonText(
    "Runs a program that is already in a container, or an image. To upload your own code, use `quorate deploy`.",
  );
  return () => [
    pageHeader({ title: "Deploy", crumbs: [["Agents", href("/agents")]], subtitle }),
    form({ draft, target: { method: "POST", path: "/agents" }, submit: "Deploy", tools: exampleSelect(), action: deploy }),
  ];
}
