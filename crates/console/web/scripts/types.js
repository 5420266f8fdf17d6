// Writes the types of the API from its description.

import { readFileSync, writeFileSync } from "node:fs";
import { compile } from "json-schema-to-typescript";

// Descriptions are left out: one beside a reference would make a copy of the type.
const withoutText = (key, value) => (key === "description" && typeof value === "string" ? undefined : value);
const text = readFileSync("../openapi.json", "utf8").replaceAll("#/components/schemas/", "#/definitions/");
const definitions = JSON.parse(text, withoutText).components.schemas;
// `Record` is a type of the language.
definitions.Record.title = "ShownRecord";
const types = await compile({ type: "object", definitions }, "Api", {
  additionalProperties: false,
  unreachableDefinitions: true,
  bannerComment: "// Generated from openapi.json by `cargo xtask docs`.",
});
writeFileSync("src/api/types.ts", types.replace(/ *\/\*\*[\s\S]*?\*\/\n/g, ""));
