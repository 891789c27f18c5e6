const { resolve } = require('node:path');
const js = require('@eslint/js');
const { defineConfig } = require('eslint/config');
const { createNodeResolver, importX } = require('eslint-plugin-import-x');
const globals = require('globals');
const typescript = require('typescript-eslint');

// The layers of the TypeScript package: in the target, nothing is imported from "from", except those.
const zones = [
  { target: 'common', from: '.', except: ['common'] },
  { target: 'transactions', from: '.', except: ['common', 'transactions'] },
  { target: 'outbox.ts', from: '.', except: ['common', 'transactions'] },
  { target: 'requests', from: '.', except: ['common', 'transactions', 'requests'] },
  { target: 'inbox', from: '.', except: ['common', 'transactions', 'inbox'] },
  { target: 'inbox/!(inbox).ts', from: 'inbox/kafka' },
  { target: 'adapters', from: '.', except: ['common', 'transactions'] },
];

// no-cycle passes over imports of types, so this parser shows them as imports of values.
const parser = {
  meta: { name: 'typescript-with-value-imports' },
  parseForESLint(...parameters) {
    const parsed = typescript.parser.parseForESLint(...parameters);
    for (const statement of parsed.ast.body.filter(({ source }) => source)) {
      for (const node of [statement, ...statement.specifiers ?? []]) {
        Object.assign(node, { importKind: 'value', exportKind: 'value' });
      }
    }
    return parsed;
  },
};

module.exports = defineConfig(
  js.configs.recommended,
  { languageOptions: { globals: { ...globals.node, ...globals.browser } } },
  {
    files: ['**/*.ts'],
    extends: [typescript.configs.strict, typescript.configs.stylistic],
    rules: { 'max-len': ['error', 120] },
  },
  {
    files: ['clients/node/src/**/*.ts'],
    languageOptions: { parser },
    plugins: { 'import-x': importX },
    settings: {
      'import-x/extensions': ['.ts'],
      'import-x/resolver-next': [createNodeResolver({ extensionAlias: { '.js': ['.ts'] } })],
    },
    rules: {
      'import-x/no-cycle': ['error', { ignoreExternal: true }],
      'import-x/no-restricted-paths': ['error', { basePath: resolve(__dirname, '../../../clients/node/src'), zones }],
      'import-x/no-unresolved': ['error', { ignore: ['^[^.]'] }],   // or the other two would pass over that import
    },
  },
);
