import { expect, test } from "vitest";
import { hiddenExcerpt, original, visible } from "./visible";

test.each([
  ["\u202egnp.exe", "⟨U+202E⟩gnp.exe"],
  ["\u2066\u2069\u200f\u061c", "⟨U+2066⟩⟨U+2069⟩⟨U+200F⟩⟨U+061C⟩"],
  ["\0\u001b[2J\u007f\u009b", "⟨U+0000⟩⟨U+001B⟩[2J⟨U+007F⟩⟨U+009B⟩"],
  ["\ufeffad\u200bmin\u2028", "⟨U+FEFF⟩ad⟨U+200B⟩min⟨U+2028⟩"],
  ["a\rb", "a⟨U+000D⟩b"],
  ["⟨U+202E⟩", "⟨U+27E8⟩U+202E⟩"],
  ["⟨U+202E\u202e⟩", "⟨U+202E⟨U+202E⟩⟩"],
])("text %# is shown as symbols, and restored", (text, shown) => {
  expect([visible(text), original(shown)]).toEqual([shown, text]);
});

test("line breaks, joiners and right-to-left scripts stay", () => {
  for (const text of ["a\nb\r\n\tc", "👩\u200d👩\u200d👧 ❤\ufe0f", "می\u200cخواهم", "שלום", "⟨x⟩", String.raw`\u202e`]) {
    expect([visible(text), hiddenExcerpt(text)]).toEqual([text, undefined]);
  }
});

test("an excerpt surrounds the first hidden character", () => {
  expect(hiddenExcerpt("a\u202eb")).toBe("a\u202eb");
  expect(hiddenExcerpt(`${"a".repeat(99)}\0${"b".repeat(99)}`)).toBe(`…${"a".repeat(40)}\0${"b".repeat(39)}…`);
});
