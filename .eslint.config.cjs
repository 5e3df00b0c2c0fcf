// Used by .ci/lint for the web page. CommonJS, because `import` would not find the packages through NODE_PATH.
module.exports = [
  require('@eslint/js').configs.recommended,
  { languageOptions: { globals: require('globals').browser } },
];
