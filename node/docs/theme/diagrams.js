// Draws the diagrams in the colours of the book's theme, and again when the reader chooses another theme.
(() => {
  const root = document.documentElement;
  const isDark = () => ['ayu', 'coal', 'navy'].some((theme) => root.classList.contains(theme));
  const wasDark = isDark();
  mermaid.initialize({ startOnLoad: true, theme: wasDark ? 'dark' : 'neutral' });
  if (document.querySelector('.mermaid')) {
    new MutationObserver(() => isDark() === wasDark || location.reload()).observe(root, { attributeFilter: ['class'] });
  }
})();
