// All containers.

import { actionButton } from "../../ui/action.js";
import { empty, pageHeader } from "../../ui/layout.js";
import { REGISTER, SCAN } from "./actions.js";
import { containerTable } from "./table.js";

/** @type {import("../../core/page.js").View} */
export default function containers(page) {
  const table = containerTable(
    page,
    {},
    empty({
      icon: "container",
      title: "No containers yet",
      text: "Create a join token and start a runner with it, or add a Docker Engine whose containers the cluster adopts.",
      command: ["cluster", "join-token", "create"],
    }),
  );
  return () => [
    pageHeader({
      title: "Containers",
      subtitle: "The hosts of agents, with the share of their capacity that is allocated.",
      actions: [actionButton(REGISTER), actionButton(SCAN)],
    }),
    table(),
  ];
}
