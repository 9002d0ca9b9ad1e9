import{T as e,nt as a,tt as n,ut as r,w as i}from"./index.js";import{t}from"./ManifestEditor.js";var o=r(),s=`apiVersion: etl.router/v1
kind: Pipeline
metadata:
  name: my-pipeline
spec:
  checkpoint: {interval: 2s}
  source:
    name: events
    generator: {rowsPerSecond: 100}
  steps:
    - name: purchases
      filter: event = 'purchase'
  sink:
    name: out
    blackhole: {}
`;async function c({text:r}){let{pipelines:i}=await a(n.POST(`/v1/plan`,{body:{manifest:r}})),[t]=i;if(!t||i.length>1)throw Error("The manifest must have exactly one pipeline. Use `conveyorctl apply` for others.");if(t.fromVersion>0||t.phase)throw Error(`\`${e(t)}\` already exists. Choose another name, or edit it on its own page.`);return t}function l(){return o.jsxs(o.Fragment,{children:[o.jsx(i,{title:`New pipeline`}),o.jsx(t,{draftKey:`new`,stored:{text:s,version:0},plan:c})]})}export{l as default};