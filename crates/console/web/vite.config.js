import { defineConfig } from "vitest/config";

export default defineConfig({
  // Relative addresses work below any path of a proxy.
  base: "./",
  build: {
    modulePreload: false,
    assetsInlineLimit: 0,
    // Release archives have this file among their licences.
    license: { fileName: "licences.md" },
    // The program embeds these names.
    rolldownOptions: { output: { entryFileNames: "console.js", assetFileNames: "console[extname]" } },
  },
  test: {
    projects: [
      { test: { name: "unit", include: ["src/**/*.test.ts"] } },
      {
        test: {
          name: "ui",
          include: ["ui/*.test.ts"],
          fileParallelism: false,
          testTimeout: 180_000,
          hookTimeout: 300_000,
          expect: { poll: { timeout: 60_000, interval: 100 } },
        },
      },
    ],
  },
});
