// Applies the saved theme. It is a blocking script, not a module, so that it runs before the first paint.

try {
  document.documentElement.dataset.theme = localStorage.getItem("quorate.theme") ?? "system";
} catch {
  // Without storage the system's theme applies.
}
