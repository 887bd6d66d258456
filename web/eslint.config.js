// Lint rules. The source is linted with type information, the tests and scripts without.
import js from "@eslint/js";
import hooks from "eslint-plugin-react-hooks";
import ts from "typescript-eslint";

const markupSinks = "innerHTML|outerHTML|insertAdjacentHTML|dangerouslySetInnerHTML";

export default ts.config({ ignores: ["dist"] }, js.configs.recommended, ts.configs.recommended, {
  files: ["src/**/*.{ts,tsx}"],
  ignores: ["src/**/*.test.ts"],
  extends: [ts.configs.recommendedTypeChecked],
  languageOptions: { parserOptions: { project: true, tsconfigRootDir: import.meta.dirname } },
  plugins: { "react-hooks": hooks },
  rules: {
    "react-hooks/rules-of-hooks": "error",
    eqeqeq: "error",
    "no-restricted-syntax": [
      "error",
      {
        selector: `:matches(Identifier, JSXIdentifier)[name=/^(${markupSinks})$/]`,
        message: "Stored text must stay text. Create elements instead of parsing markup.",
      },
    ],
  },
});
