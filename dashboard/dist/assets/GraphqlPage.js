import{t as e}from"./dist.js";import{$ as t,B as n,C,J as d,L as a,Z as o,b,c,et as l,f,m,nt as p,u,v,x,y,z as _}from"./index.js";import{i,t as g}from"./Editor.js";var s={name:`square`,size:24,node:[[`rect`,{width:`18`,height:`18`,x:`3`,y:`3`,rx:`2`,key:`afitv7`}]]};s.node;var h=n(s),S=p(l(),1),r={"Cluster status":`{
  clusterStatus {
    nodes { id role healthy }
    leader
  }
}`,"Pipelines and stages":`{
  pipelines {
    id
    source
    stages { id endpoint }
    sink
  }
}`,"Watch rates":`subscription {
  watchOverview {
    items { name phase rowsInPerSecond deadLetters }
  }
}`,"Create a pipeline":`# The source, the steps and the sink are names of stored objects.
mutation {
  createPipeline(input: {
    name: "my-pipeline"
    source: "kafka-events"
    steps: ["filter", "enrich"]
    sink: "s3-archive"
  }) {
    success
    pipelineId
  }
}`},w={comment:/^#.*/,string:/^"(?:[^"\\]|\\.)*"?/,keyword:/^(?:query|mutation|subscription|fragment|on|true|false|null)\b/,number:/^-?\d[\d.]*/,propertyName:/^\w+(?=:)/,variableName:/^\$?\w+/},T=i.define({token(e){let t=Object.entries(w).find(([,t])=>e.match(t));return t||e.next(),t?.[0]??`punctuation`}});async function*E(e,t,n){let C=await d(new Request(`graphql`,{method:`POST`,headers:{"Content-Type":`application/json`,Accept:`text/event-stream, application/json`},body:JSON.stringify({query:e,variables:t}),signal:n}));if(!C.headers.get(`Content-Type`)?.includes(`text/event-stream`))yield await C.json();else for await(let e of m(C))e.name===`next`&&(yield e.data)}var D=`{
  __schema {
    types {
      name description
      fields { name description type { ...Ref } args { name description type { ...Ref } } }
      inputFields { name description type { ...Ref } }
      enumValues { name description }
    }
  }
}
fragment Ref on __Type {
  kind name ofType { kind name ofType { kind name ofType { kind name ofType { kind name ofType { kind name } } } } }
}`,O=[`Subscription`,`Mutation`,`Query`];async function k(e){let{data:t,errors:n}=(await E(D,{},e).next()).value;if(!t)throw Error(`The schema cannot be read: ${n?.[0]?.message}`);return t.__schema.types.filter(e=>!e.name.startsWith(`__`)).sort((e,t)=>O.indexOf(t.name)-O.indexOf(e.name)||e.name.localeCompare(t.name))}var A=t();function j(){let[e,t]=S.useState(`Query`),n=o({queryKey:[`graphql-schema`],queryFn:({signal:e})=>k(e),staleTime:1/0}),d=n.data?.find(t=>t.name===e),a=d?.fields??d?.inputFields??d?.enumValues;function b(e){return e?.kind===`NON_NULL`?A.jsxs(A.Fragment,{children:[b(e.ofType),`!`]}):e?.kind===`LIST`?A.jsxs(A.Fragment,{children:[`[`,b(e.ofType),`]`]}):e&&A.jsx(`button`,{className:`link`,onClick:()=>t(e.name),children:e.name})}let l=[{title:`Field`,cell:e=>A.jsxs(`div`,{className:`mono`,children:[A.jsx(`strong`,{children:e.name}),` `,b(e.type),e.args?.map(e=>A.jsxs(`div`,{className:`muted`,children:[` `,e.name,`: `,b(e.type)]},e.name))]})},{title:`Description`,className:`wrap muted`,cell:e=>A.jsx(C,{text:e.description?.replaceAll(`
`,` `)??``})}],f=A.jsx(`select`,{"aria-label":`Type`,value:e,onChange:e=>t(e.target.value),children:n.data?.map(e=>A.jsx(`option`,{children:e.name},e.name))});return A.jsx(u,{title:`Schema`,actions:f,footer:d?.description,children:A.jsx(y,{query:n,children:()=>a?A.jsx(c,{label:`Fields`,columns:l,rows:a},e):A.jsx(`p`,{className:`muted padded`,children:`This type has no fields.`})})})}function M(e){try{return JSON.parse(e.trim()||`{}`)}catch(e){throw Error(`The variables are not valid JSON: ${e.message}`)}}var N=e();function P(){let[e,t]=S.useState(r[`Cluster status`]),[n,C]=S.useState(`{}`),{running:d,results:o,latest:c,error:l,run:m,stop:p}=function(){let[e,t]=S.useState({running:!1,results:0}),n=S.useRef(null);S.useEffect(()=>()=>n.current?.abort(),[]);function C(e){n.current?.abort(),t(t=>({...t,running:!1,error:e}))}return{...e,run:async function(e,d){n.current?.abort(),n.current=new AbortController;let{signal:a}=n.current;t({running:!0,results:0});try{for await(let n of E(e,M(d),a))t(e=>({...e,results:e.results+1,latest:JSON.stringify(n,null,2)}));a.aborted||C()}catch(e){a.aborted||C(e)}},stop:C}}(),y=()=>void m(e,n),i=A.jsxs(A.Fragment,{children:[A.jsxs(`select`,{"aria-label":`Examples`,value:Object.values(r).includes(e)?e:``,onChange:e=>t(e.target.value),children:[A.jsx(`option`,{value:``,disabled:!0,children:`Examples…`}),Object.entries(r).map(([e,t])=>A.jsx(`option`,{value:t,children:e},e))]}),d?A.jsxs(`button`,{className:`button`,onClick:()=>p(),children:[A.jsx(h,{}),` Stop`]}):A.jsxs(`button`,{className:`button primary`,title:`Ctrl+Enter`,onClick:y,children:[A.jsx(a,{}),` Run`]})]});return A.jsxs(A.Fragment,{children:[A.jsx(f,{title:`GraphQL`}),A.jsx(`p`,{className:`muted`,children:`Operations run with your role, and mutations change real pipelines.`}),A.jsxs(`div`,{className:`split`,children:[A.jsxs(`div`,{className:`stack`,children:[A.jsx(u,{title:`Operation`,actions:i,children:A.jsx(g,{label:`Operation`,language:T,value:e,onChange:t,onSubmit:y})}),A.jsx(u,{title:`Variables`,children:A.jsx(g,{label:`Variables`,language:N,value:n,onChange:C,onSubmit:y})}),A.jsx(j,{})]}),A.jsxs(u,{title:`Result`,actions:o>1&&A.jsxs(`span`,{className:`badge`,children:[o,` events`,!d&&`, ended`]}),children:[A.jsx(x,{error:l}),c&&A.jsx(g,{label:`Result`,language:N,value:c,readOnly:!0}),!c&&d&&A.jsx(b,{}),!c&&!d&&!l&&A.jsx(v,{title:`No result yet`,Icon:_,children:`Choose Run, or press Ctrl+Enter in the editor.`})]})]})]})}export{P as default};